package commandjson

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

// Omitted returns the fields that a JSON object must give but does not, at any depth, and at most once for each field.
// Protobuf would read each of them as zero, or as its enum's first value.
func Omitted(v *Value, message protoreflect.MessageDescriptor) (all []fieldtype.Violation) {
	if v.Sort != Object || message.FullName().Parent() == "google.protobuf" {
		return nil
	}
	add := func(prefix string, found ...fieldtype.Violation) {
		for _, one := range found {
			if !slices.ContainsFunc(all, func(known fieldtype.Violation) bool { return known.Field == one.Field }) {
				all = append(all, fieldtype.Lack(one.Field, prefix+one.Path))
			}
		}
	}
	for i := range message.Fields().Len() {
		f := message.Fields().Get(i)
		member, inner := v.Get(f.TextName()), fieldtype.Element(f).Message()
		if member == nil {
			member = v.Get(f.JSONName())
		}
		switch {
		case !gives(member, f):
			if fieldtype.MustBeGiven(f) {
				add("", fieldtype.Lack(f, f.TextName()))
			}
		case inner == nil:
		case f.Cardinality() != protoreflect.Repeated:
			add(f.TextName()+".", Omitted(member, inner)...)
		default:
			for j := range member.Members {
				if found := Omitted(&member.Members[j], inner); len(found) > 0 {
					add(fmt.Sprintf("%s[%.64s].", f.TextName(), member.keyOf(j)), found...)
				}
			}
		}
	}
	return all
}

// gives reports whether a member of an object, which may be nil, holds a value for its field.
func gives(member *Value, f protoreflect.FieldDescriptor) bool {
	if member == nil {
		return false
	}
	if isEmpty := member.Sort == Null || member.Sort == Text && member.Text == ""; !isEmpty {
		return true
	}
	t := fieldtype.Of(f)
	return t.IsJSON() || member.Sort == Text && (!t.IsText() || t.Member("") != nil)
}

// keyOf returns the name or the index of a member.
func (v *Value) keyOf(i int) string {
	if v.Sort == Object {
		return v.Names[i]
	}
	return fmt.Sprint(i)
}

// OmittedError says that a command lacks fields that its JSON must give.
type OmittedError struct{ Fields []fieldtype.Violation }

func (e *OmittedError) Error() string {
	return fmt.Sprintf("%v; give each field that has no default, even if it is zero", fieldtype.Error(e.Fields))
}
