// Package indexkey converts enums, numbers, times and typed strings to index keys, whose order as text is the
// order of the values. Indexes store these keys, so their form must never change.
package indexkey

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	schemav1 "writ/proto/writ/schema/v1"
)

// Class is a set of field types that share an encoding. Its values are part of an index's revision.
type Class byte

// These are the classes. The zero Class stands for a type that has no key.
const (
	Enum Class = iota + 1
	Signed
	Unsigned
	Float
	Time
	Decimal
	// String is a date, a UUID or a string enum.
	String
)

const (
	signBit    = 1 << 63
	timeLayout = "2006-01-02T15:04:05.000000000Z"
)

// ClassOf returns the class of a field's type.
func ClassOf(f protoreflect.FieldDescriptor) Class {
	switch declared := fieldtype.Of(f); {
	case declared.GetType() == schemav1.Type_DECIMAL:
		return Decimal
	case declared.IsText():
		return String
	}
	switch f.Kind() {
	case protoreflect.EnumKind:
		return Enum
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Sint32Kind, protoreflect.Sint64Kind, protoreflect.Sfixed32Kind, protoreflect.Sfixed64Kind:
		return Signed
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind, protoreflect.Fixed32Kind, protoreflect.Fixed64Kind:
		return Unsigned
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return Float
	default:
		if f.Message() != nil && f.Message().FullName() == "google.protobuf.Timestamp" {
			return Time
		}
		return 0
	}
}

// Declarations encodes what the keys depend on in the declarations of a field and of those that lead to it. It is
// part of an index's revision. A new member leaves it unchanged.
func Declarations(path []protoreflect.FieldDescriptor) []byte {
	var parts []string
	for depth, f := range path {
		declared := fieldtype.Of(f)
		if declared.IsText() || declared.GetDefaultIfUnset() {
			parts = append(parts, fmt.Sprintf("%d %d %t %q", depth, declared.GetType(), fieldtype.TellsUnset(f), declared.GetDefault()))
		}
		for _, m := range declared.GetMembers() {
			if len(m.GetFormerNames()) > 0 || m.GetValue() == "" {
				parts = append(parts, fmt.Sprintf("%q %q", m.GetValue(), slices.Sorted(slices.Values(m.GetFormerNames()))))
			}
		}
	}
	slices.Sort(parts)
	return []byte(strings.Join(parts, ","))
}

// Of returns the key of a field's value, or "" for a decimal that is empty or cannot be read.
func Of(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch ClassOf(f) {
	case Enum:
		return signedKey(int64(v.Enum()))
	case Signed:
		return signedKey(v.Int())
	case Unsigned:
		return key(v.Uint())
	case Float:
		return floatKey(v.Float())
	case Decimal, String:
		k, _ := Parse(f, v.String())
		return k
	case Time:
	}
	m, parts := v.Message(), v.Message().Descriptor().Fields()
	return timeKey(time.Unix(m.Get(parts.ByNumber(1)).Int(), m.Get(parts.ByNumber(2)).Int()))
}

func key(n uint64) string        { return fmt.Sprintf("%016x", n) }
func signedKey(n int64) string   { return key(uint64(n) ^ signBit) }
func timeKey(t time.Time) string { return t.UTC().Format(timeLayout) }

func floatKey(f float64) string {
	if f < 0 {
		return key(^math.Float64bits(f))
	}
	return key(math.Float64bits(f) | signBit) // -0 gets the key of 0
}

// Parse returns the key of a value that a client has written as text.
func Parse(f protoreflect.FieldDescriptor, text string) (k string, err error) {
	want := "a whole number"
	switch ClassOf(f) {
	case Enum:
		if member := f.Enum().Values().ByName(protoreflect.Name(text)); member != nil {
			return signedKey(int64(member.Number())), nil
		}
		want = "a member of " + string(f.Enum().FullName())
		fallthrough
	case Signed:
		var n int64
		n, err = strconv.ParseInt(text, 10, 64)
		k = signedKey(n)
	case Unsigned:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 64)
		k, want = key(n), "a whole number that is not negative"
	case Float:
		var n float64
		n, err = strconv.ParseFloat(text, floatBits(f))
		k, want = floatKey(n), "a number"
	case String:
		k, _ = fieldtype.Of(f).Read(text) // any text can bound a range, such as "2026-01"
	case Decimal:
		want = "a decimal number, such as 1234.50"
		if k, err = fieldtype.Of(f).Read(text); err == nil && k != "" {
			k = decimalKey(k)
		}
	case Time:
		var t time.Time
		t, err = time.Parse(time.RFC3339Nano, text)
		k, want = timeKey(t), "a time, such as 2026-01-05T10:00:00Z"
	}
	if err != nil {
		return "", fmt.Errorf("%.64q is not a value of the field %s: give %s", text, f.Name(), want)
	}
	return k, nil
}

func floatBits(f protoreflect.FieldDescriptor) int {
	if f.Kind() == protoreflect.FloatKind {
		return 32
	}
	return 64
}

// Text is the inverse of [Parse].
func Text(f protoreflect.FieldDescriptor, k string) string {
	n, _ := strconv.ParseUint(k, 16, 64) // it is unused if the key is not a number
	switch ClassOf(f) {
	case Enum:
		if member := f.Enum().Values().ByNumber(protoreflect.EnumNumber(n ^ signBit)); member != nil {
			return string(member.Name())
		}
		fallthrough
	case Signed:
		return strconv.FormatInt(int64(n^signBit), 10)
	case Unsigned:
		return strconv.FormatUint(n, 10)
	case Float:
		bits := n &^ signBit
		if bits == n {
			bits = ^n
		}
		return strconv.FormatFloat(math.Float64frombits(bits), 'g', -1, floatBits(f))
	case Decimal:
		return decimalText(k)
	case Time, String:
	}
	return k
}
