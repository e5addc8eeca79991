package fieldtype

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	schemav1 "writ/proto/writ/schema/v1"
)

// This file converts enums, numbers, times and typed strings to index keys, whose order as text is the order of the
// values. Indexes store these keys, so their form must never change.

// KeyClass is a set of field types that share an encoding. Its values are part of an index's revision.
type KeyClass byte

// These are the classes. The zero Class stands for a type that has no key.
const (
	EnumKey KeyClass = iota + 1
	SignedKey
	UnsignedKey
	FloatKey
	TimeKey
	DecimalKey
	// StringKey is a date, a UUID or a string enum.
	StringKey
)

const (
	signBit    = 1 << 63
	timeLayout = "2006-01-02T15:04:05.000000000Z"
)

// KeyClassOf returns the class of a field's type.
func KeyClassOf(f protoreflect.FieldDescriptor) KeyClass {
	switch declared := Of(f); {
	case declared.GetType() == schemav1.Type_DECIMAL:
		return DecimalKey
	case declared.IsText():
		return StringKey
	}
	switch f.Kind() {
	case protoreflect.EnumKind:
		return EnumKey
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Sint32Kind, protoreflect.Sint64Kind, protoreflect.Sfixed32Kind, protoreflect.Sfixed64Kind:
		return SignedKey
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind, protoreflect.Fixed32Kind, protoreflect.Fixed64Kind:
		return UnsignedKey
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		return FloatKey
	default:
		if f.Message() != nil && f.Message().FullName() == "google.protobuf.Timestamp" {
			return TimeKey
		}
		return 0
	}
}

// IndexDeclarations encodes what the keys depend on in the declarations of a field and of those that lead to it. It is
// part of an index's revision. A new member leaves it unchanged.
func IndexDeclarations(path []protoreflect.FieldDescriptor) []byte {
	var parts []string
	for depth, f := range path {
		declared := Of(f)
		if declared.IsText() || declared.GetDefaultIfUnset() {
			parts = append(parts, fmt.Sprintf("%d %d %t %q", depth, declared.GetType(), TellsUnset(f), declared.GetDefault()))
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

// IndexKey returns the key of a field's value, or "" for a decimal that is empty or cannot be read.
func IndexKey(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch KeyClassOf(f) {
	case EnumKey:
		return signedKey(int64(v.Enum()))
	case SignedKey:
		return signedKey(v.Int())
	case UnsignedKey:
		return key(v.Uint())
	case FloatKey:
		return floatKey(v.Float())
	case DecimalKey, StringKey:
		k, _ := ParseIndexKey(f, v.String())
		return k
	case TimeKey:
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

// ParseIndexKey returns the key of a value that a client has written as text.
func ParseIndexKey(f protoreflect.FieldDescriptor, text string) (k string, err error) {
	want := "a whole number"
	switch KeyClassOf(f) {
	case EnumKey:
		if member := f.Enum().Values().ByName(protoreflect.Name(text)); member != nil {
			return signedKey(int64(member.Number())), nil
		}
		want = "a member of " + string(f.Enum().FullName())
		fallthrough
	case SignedKey:
		var n int64
		n, err = strconv.ParseInt(text, 10, 64)
		k = signedKey(n)
	case UnsignedKey:
		var n uint64
		n, err = strconv.ParseUint(text, 10, 64)
		k, want = key(n), "a whole number that is not negative"
	case FloatKey:
		var n float64
		n, err = strconv.ParseFloat(text, floatBits(f))
		k, want = floatKey(n), "a number"
	case StringKey:
		k, _ = Of(f).Read(text) // any text can bound a range, such as "2026-01"
	case DecimalKey:
		want = "a decimal number, such as 1234.50"
		if k, err = Of(f).Read(text); err == nil && k != "" {
			k = decimalKey(k)
		}
	case TimeKey:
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

// IndexKeyText is the inverse of [ParseIndexKey].
func IndexKeyText(f protoreflect.FieldDescriptor, k string) string {
	n, _ := strconv.ParseUint(k, 16, 64) // it is unused if the key is not a number
	switch KeyClassOf(f) {
	case EnumKey:
		if member := f.Enum().Values().ByNumber(protoreflect.EnumNumber(n ^ signBit)); member != nil {
			return string(member.Name())
		}
		fallthrough
	case SignedKey:
		return strconv.FormatInt(int64(n^signBit), 10)
	case UnsignedKey:
		return strconv.FormatUint(n, 10)
	case FloatKey:
		bits := n &^ signBit
		if bits == n {
			bits = ^n
		}
		return strconv.FormatFloat(math.Float64frombits(bits), 'g', -1, floatBits(f))
	case DecimalKey:
		return decimalOfKey(k)
	case TimeKey, StringKey:
	}
	return k
}
