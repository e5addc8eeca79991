package schema

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// testField is a field of a generated message.
type testField struct {
	name, kind      string
	number          int
	repeated, oneof bool
}

// testSchema is a generated message. Its enum has the given names, numbered from 0.
type testSchema struct {
	fields   []testField
	reserved []int
	enum     []string
}

func randomKind(r *rand.Rand) string {
	kinds := strings.Fields("INT32 INT64 UINT32 UINT64 BOOL ENUM INT32 INT64 UINT32 UINT64 " +
		"SINT32 SINT64 FIXED32 SFIXED32 FIXED64 SFIXED64 FLOAT DOUBLE STRING BYTES")
	return kinds[r.IntN(len(kinds))]
}

// changed returns the schema with one random change, which may be invalid.
func (s testSchema) changed(r *rand.Rand) testSchema {
	s.fields, s.reserved, s.enum = slices.Clone(s.fields), slices.Clone(s.reserved), slices.Clone(s.enum)
	i, j := r.IntN(len(s.fields)), r.IntN(len(s.fields))
	f, g, name, number := &s.fields[i], &s.fields[j], string(rune('a'+r.IntN(8))), 1+r.IntN(8)
	switch r.IntN(12) {
	case 0, 1:
		f.kind = randomKind(r)
	case 2:
		f.name = name
	case 3:
		f.number, g.number = g.number, f.number
	case 4:
		s.reserved, f.number = append(s.reserved, f.number), number
	case 5:
		f.repeated = !f.repeated
	case 6:
		f.oneof, g.oneof = !f.oneof, !f.oneof
	case 7:
		s.reserved = append(s.reserved, f.number)
		s.fields = slices.Delete(s.fields, i, i+1)
	case 8:
		s.fields = slices.Delete(s.fields, i, i+1)
	case 9:
		s.fields = append(s.fields, testField{name: name, kind: randomKind(r), number: number})
	case 10:
		s.enum = slices.Insert(s.enum, 1+r.IntN(len(s.enum)), "NEW_"+strings.ToUpper(name))
	case 11:
		s.enum[1], s.enum[2] = s.enum[2], s.enum[1]
	}
	return s
}

func (s testSchema) String() string {
	var plain, oneof, text strings.Builder
	for _, f := range s.fields {
		to, rest := &plain, ""
		if f.kind == "ENUM" {
			rest = ` type_name: "E"`
		}
		if f.repeated {
			rest += " label: LABEL_REPEATED"
		} else if f.oneof {
			to, rest = &oneof, rest+" oneof_index: 0"
		}
		fmt.Fprintf(to, "field {name: %q number: %d type: TYPE_%s%s} ", f.name, f.number, f.kind, rest)
	}
	text.WriteString(plain.String() + oneof.String())
	if oneof.Len() > 0 {
		text.WriteString(`oneof_decl {name: "choice"} `)
	}
	for _, n := range s.reserved {
		fmt.Fprintf(&text, "reserved_range {start: %d end: %d} ", n, n+1)
	}
	text.WriteString(`enum_type {name: "E"`)
	for n, name := range s.enum {
		fmt.Fprintf(&text, " value {name: %q number: %d}", name, n)
	}
	return text.String() + "}"
}

// extreme returns a value for the field f that is least likely to fit into another type. If low is true, it
// prefers the type's minimum to its maximum.
func extreme(f protoreflect.FieldDescriptor, low bool) protoreflect.Value {
	signed := int64(math.MaxInt64)
	if low {
		signed = math.MinInt64
	}
	switch f.Kind() {
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return protoreflect.ValueOf(int32(signed >> 32))
	case protoreflect.Int64Kind, protoreflect.Sint64Kind, protoreflect.Sfixed64Kind:
		return protoreflect.ValueOf(signed)
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		return protoreflect.ValueOf(uint32(math.MaxUint32))
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return protoreflect.ValueOf(uint64(math.MaxUint64))
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(true)
	case protoreflect.EnumKind:
		if low {
			return protoreflect.ValueOfEnum(1)
		}
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(f.Enum().Values().Len() - 1))
	case protoreflect.FloatKind:
		return protoreflect.ValueOf(float32(1.5))
	case protoreflect.DoubleKind:
		return protoreflect.ValueOf(0.1)
	case protoreflect.StringKind:
		return protoreflect.ValueOf(string(f.Name()))
	default:
		return protoreflect.ValueOf([]byte{0xff, byte(f.Number())})
	}
}

// values returns a field's values as numbers or bytes. Enum values get their names if named is set.
func values(m protoreflect.Message, f protoreflect.FieldDescriptor, named bool) (texts []string) {
	list := []protoreflect.Value{m.Get(f)}
	if f.IsList() {
		list = nil
		for i := range m.Get(f).List().Len() {
			list = append(list, m.Get(f).List().Get(i))
		}
	}
	for _, v := range list {
		switch x := v.Interface().(type) {
		case protoreflect.EnumNumber:
			if value := f.Enum().Values().ByNumber(x); named && value != nil {
				texts = append(texts, string(value.Name()))
				continue
			}
		case bool:
			v = protoreflect.ValueOf(map[bool]int64{true: 1}[x])
		case []byte:
			v = protoreflect.ValueOf(string(x))
		}
		texts = append(texts, v.String())
	}
	return texts
}

// damage encodes messages with the descriptor from, and decodes them with the descriptor to. The result
// altered is true if a field with the same name in both changes its value. The result dropped is true if a
// field's value is no longer available under its name or number.
func damage(t *testing.T, from, to protoreflect.MessageDescriptor) (altered, dropped bool) {
	t.Helper()
	for variant := range 2 * from.Fields().Len() {
		stored := dynamicpb.NewMessage(from)
		for i := range from.Fields().Len() { // each variant sets a different field last, and that field wins in a oneof
			switch f := from.Fields().Get((i + variant/2) % from.Fields().Len()); {
			case f.IsList():
				stored.Mutable(f).List().Append(extreme(f, variant%2 == 0))
				stored.Mutable(f).List().Append(extreme(f, variant%2 == 1))
			default:
				stored.Set(f, extreme(f, variant%2 == 0))
			}
		}
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(stored)
		if err != nil {
			t.Fatal(err)
		}
		read := dynamicpb.NewMessage(to)
		if proto.Unmarshal(data, read) != nil {
			return true, true
		}
		stored.Range(func(was protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
			is := to.Fields().ByName(was.Name())
			if is == nil {
				is = to.Fields().ByNumber(was.Number())
			}
			if is == nil {
				dropped = true
				return true
			}
			named := was.Enum() != nil && is.Enum() != nil
			if named && slices.ContainsFunc(values(read, is, true), func(v string) bool { return v[0] <= '9' }) { // a removed value
				named, dropped = false, true
			}
			altered = altered || !slices.Equal(values(stored, was, named), values(read, is, named))
			return true
		})
	}
	return altered, dropped
}

// After any sequence of deploys and rollbacks, a version that alters a value of any earlier version must be
// reported as breaking. If nothing is reported, the deploy must lose no value, and its rollback must alter none.
func TestVerdictMatchesStoredValues(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	for seed := range uint64(150) {
		r := rand.New(rand.NewPCG(seed, 0))
		old := testSchema{enum: []string{"NONE", "ONE", "TWO"}}
		for i := range 4 {
			old.fields = append(old.fields, testField{string(rune('a' + i)), randomKind(r), i + 1, r.IntN(5) == 0, r.IntN(5) == 0})
		}
		versions, history := []testSchema{old}, withRenew(t, nil, renewWith(t, old.String()))
		for range 10 {
			next := old.changed(r)
			for r.IntN(3) == 0 && len(next.fields) > 1 {
				next = next.changed(r)
			}
			if r.IntN(4) == 0 {
				next = versions[r.IntN(len(versions))]
			}
			to, err := buildRenew(next.String())
			if err != nil || len(next.fields) == 0 { // for example, two fields have the same number
				continue
			}
			changes, from := changesAfter(t, history, to), renewWith(t, old.String())
			breaks := slices.ContainsFunc(changes, func(c Change) bool { return c.Breaks })
			if seen[fmt.Sprint(breaks, len(changes) > 0)]++; breaks {
				continue
			}
			altered, dropped := damage(t, from, to)
			alteredBack, _ := damage(t, to, from) // a new field survives a rollback as an unknown one
			if altered || (dropped || alteredBack) && len(changes) == 0 {
				t.Fatalf("seed %d: altered %v, dropped %v, altered by a rollback %v\nfrom %s\nto   %s\n%v", seed, altered, dropped, alteredBack, old, next, changes)
			}
			// A field that this version adds may read what the last version with its number has stored.
			for _, f := range next.fields {
				for age, v := range slices.Backward(versions) {
					if i := slices.IndexFunc(v.fields, func(was testField) bool { return was.number == f.number }); i >= 0 {
						if altered, _ := damage(t, renewWith(t, v.with(v.fields[i]).String()), renewWith(t, v.with(f).String())); age < len(versions)-1 && (altered || v.fields[i].name != f.name) {
							t.Fatalf("seed %d: %v reads the values of %v after %v", seed, f, v.fields[i], versions)
						}
						break
					}
				}
			}
			old, versions, history = next, append(versions, next), withRenew(t, history, to)
		}
	}
	if min(seen["true true"], seen["false true"], seen["false false"]) < 50 {
		t.Errorf("too few cases of some verdict: %v", seen)
	}
}

// with returns the schema with only one field.
func (s testSchema) with(f testField) testSchema {
	return testSchema{fields: []testField{f}, enum: s.enum}
}
