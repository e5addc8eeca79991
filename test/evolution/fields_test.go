package evolution

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// valueType is a type that a library offers, with its declaration in each language that has it. In TypeScript, #
// stands for the field's number. @ stands for the name of an enum.
type valueType struct {
	name, python, typescript, proto string
	// family groups the types that protobuf cannot tell apart.
	family string
	// values holds JSON, separated by spaces.
	values string
}

func valueTypes() []valueType {
	all := []valueType{
		{"str", "str", "str(#)", "string", "text", `"9,90" "a"`},
		{"digits", "str", "str(#)", "string", "text", `"020260105" ""`},
		{"decimal", "Decimal", "decimal(#)", "string", "text", `"-09.90" "0"`},
		{"uuid", "UUID", "uuid(#)", "string", "text", `"{123E4567-E89B-12D3-A456-426614174000}"`},
		{"date", "date", "date(#)", "string", "text", `"2024-02-29"`},
		{"literal", "Literal", "literal", "string", "text", `"a" "b"`},
		{"strenum", "@", "", "", "text", `"a" "b"`},
		{"enum", "@", "choice(#, @)", "@", "enum", "0 1"},
		{"bool", "bool", "bool(#)", "bool", "bool", "true false"},
		{"bytes", "bytes", "bytes(#)", "bytes", "bytes", `"/w=="`},
		{"double", "float", "float(#)", "double", "float", "1.5 0"},
		{"float", "float", `float(#, "float")`, "float", "float", "-0.25"},
		{"time", "datetime", "time(#)", "google.protobuf.Timestamp", "time", `"2026-01-05T10:00:00Z"`},
		{"duration", "timedelta", "", "google.protobuf.Duration", "time", `"90s" "0s"`},
		{"bigint", "", "bigint(#)", "", "int64", `"9007199254740993"`},
	}
	for name := range strings.FieldsSeq("int32 sint32 sfixed32 uint32 fixed32 int64 sint64 sfixed64 uint64 fixed64") {
		all = append(all, valueType{name, "int", fmt.Sprintf("int(#, %q)", name), name, name, "7 0"})
	}
	return all
}

// member is a member of an enum. A number enum uses the position of its value in the alphabet.
type member struct{ identifier, value, former string }

// field is the declaration of a field in one version. Its shape is empty if that version lacks it.
type field struct {
	valueType
	number  int
	shape   string
	members []member
	// pinned is the default member's value, or empty for the first member.
	pinned string
}

func (f field) id() string     { return fmt.Sprintf("c%dx", f.number) }
func (f field) enum() string   { return fmt.Sprintf("C%dxe", f.number) }
func (f field) holder() string { return fmt.Sprintf("C%dxm", f.number) }

func (f field) hasMembers() bool { return f.name == "literal" || f.name == "strenum" }

func (f field) indexed() bool {
	return !slices.Contains([]string{"", "list", "map"}, f.shape) && !slices.Contains([]string{"bool", "bytes", "duration"}, f.name)
}

// change is an edit of one field.
type change struct {
	edit          string
	before, after field
}

func (c change) String() string {
	return fmt.Sprintf("%s (%s: %s %s to %s %s)", c.before.id(), c.edit, c.before.shape, c.before.name, c.after.shape, c.after.name)
}

// safe reports whether the edit must deploy without --force, and keep the meaning of all values.
func (c change) safe() bool {
	return slices.Contains([]string{"none", "add", "former name", "pin and reorder"}, c.edit)
}

// drawChanges applies every edit to every type of a library, in random shapes.
func drawChanges(r *rand.Rand, l library) (all []change) {
	types := slices.DeleteFunc(valueTypes(), func(t valueType) bool { return !l.offers(t) })
	for _, t := range types {
		family := slices.DeleteFunc(slices.Clone(types), func(other valueType) bool { return other.family != t.family || other == t })
		add := func(edit, shape string, apply func(*field)) {
			f := field{t, len(all) + 1, shape, []member{{"A", "a", ""}, {"B", "b", ""}, {"C", "c*/ \"é", ""}}, ""}
			c := change{edit, f, f}
			c.after.members = slices.Clone(f.members)
			apply(&c.after)
			if edit == "add" {
				c.before.shape = ""
			}
			all = append(all, c)
		}
		shape := func() string { return l.shapes[r.IntN(len(l.shapes))] }
		add("none", shape(), func(*field) {})
		add("add", "plain", func(*field) {})
		add("reshape", shape(), func(f *field) { f.shape = shape() })
		add("retype", shape(), func(f *field) { f.valueType = types[r.IntN(len(types))] })
		for _, other := range family {
			add("retype", shape(), func(f *field) { f.valueType = other })
		}
		for i := 0; i < len(l.shapes) && (t.name == "enum" || (field{valueType: t}).hasMembers()); i++ {
			add("reorder", l.shapes[i], func(f *field) { slices.Reverse(f.members) })
			add("respell", l.shapes[i], func(f *field) { f.members[1].value = "d" })
			if t.name != "enum" {
				add("former name", l.shapes[i], func(f *field) { m := &f.members[r.IntN(2)]; m.value, m.former = "d", m.value })
			}
			if i > 0 {
				continue
			}
			add("swap", shape(), func(f *field) { f.members[0].value, f.members[1].value = "b", "a" })
			add("remove", shape(), func(f *field) { f.members = slices.Delete(f.members, 1, 2) })
			if t.name != "enum" {
				add("pin and reorder", "plain", func(f *field) { f.pinned = "a"; slices.Reverse(f.members) })
				add("add", "plain", func(f *field) { f.members[1].value = "" })
			}
		}
	}
	return all
}
