package commandjson

import (
	"bytes"
	"encoding/json"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/internal/base/fieldtype"
)

// Unmarshal is like protojson's, but also reads a JSON number as a decimal, with all its digits.
func Unmarshal(options protojson.UnmarshalOptions, text []byte, m proto.Message) error {
	err := options.Unmarshal(text, m)
	if err == nil {
		return nil
	}
	v, malformed := ParseAny(text)
	if malformed != nil || !quoteDecimals(options.Resolver, v, m.ProtoReflect().Descriptor()) {
		return err
	}
	return options.Unmarshal(v.Raw, m)
}

// quoteDecimals turns the numbers in the decimal fields of a message into strings, and reports whether it has any.
// The types, which may be nil, resolve an Any.
func quoteDecimals(types Types, v *Value, message protoreflect.MessageDescriptor) bool {
	if url := v.Get("@type"); url != nil && types != nil && message.FullName() == "google.protobuf.Any" {
		if packed, err := types.FindMessageByURL(url.Text); err == nil {
			message = packed.Descriptor()
		}
	}
	if v.Sort != Object || message.FullName().Parent() == "google.protobuf" {
		return false
	}
	return v.rewrite(func(i int, member *Value) bool {
		field := Field(message, v.Names[i])
		quote := func(_ int, one *Value) bool {
			if inner := fieldtype.Element(field).Message(); inner != nil {
				return quoteDecimals(types, one, inner)
			}
			if one.Sort != Number || !fieldtype.Of(field).IsDecimal() {
				return false
			}
			one.Sort, one.Raw = Text, []byte(`"`+one.Text+`"`)
			return true
		}
		switch {
		case field == nil:
			return false
		case field.Cardinality() == protoreflect.Repeated:
			return member.rewrite(quote)
		}
		return quote(0, member)
	})
}

// rewrite calls change for each member of a list or an object. If that changes any, rewrite updates Raw, and returns true.
func (v *Value) rewrite(change func(i int, member *Value) bool) (changed bool) {
	parts := make([][]byte, len(v.Members))
	for i := range v.Members {
		changed = change(i, &v.Members[i]) || changed
		parts[i] = v.Members[i].Raw
	}
	if !changed {
		return false
	}
	for i, name := range v.Names {
		key, _ := json.Marshal(name) // a string always encodes
		parts[i] = append(append(key, ':'), parts[i]...)
	}
	v.Raw = bytes.Join([][]byte{v.Raw[:1], bytes.Join(parts, []byte(",")), v.Raw[len(v.Raw)-1:]}, nil)
	return true
}
