package commandjson

import (
	"bytes"
	"cmp"
	"encoding/json"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/fieldtype"
)

// Unmarshal is like protojson's, but reads any value for a JSON field, and a number as a decimal with all its digits.
func Unmarshal(options protojson.UnmarshalOptions, text []byte, m proto.Message) error {
	return unmarshal(options, text, m, m.ProtoReflect().Descriptor())
}

// unmarshal is like [Unmarshal]. If m is an Any, content can be the type that it packs.
func unmarshal(options protojson.UnmarshalOptions, text []byte, m proto.Message, content protoreflect.MessageDescriptor) error {
	if !fieldtype.MayHaveJSON(content) && options.Unmarshal(text, m) == nil {
		return nil
	}
	switch v, err := ParseAny(text); {
	case err == nil && convert(options.Resolver, v, m.ProtoReflect().Descriptor(), quote):
		text = v.Raw
	case err != nil && fieldtype.HasJSON(content):
		return err
	}
	return options.Unmarshal(text, m)
}

// Marshal is like protojson's, but writes the value of a JSON field in place of its string.
func Marshal(options protojson.MarshalOptions, m proto.Message) ([]byte, error) {
	text, err := options.Marshal(m)
	if err != nil || m == nil || !fieldtype.MayHaveJSON(m.ProtoReflect().Descriptor()) {
		return text, err
	}
	v := &Value{Raw: text, closed: true}
	convert(options.Resolver, v, m.ProtoReflect().Descriptor(), unquote)
	return v.Raw, nil
}

// quote turns a value into the string that its field stores, and reports whether that was needed.
func quote(declared fieldtype.Type, v *Value) bool {
	if !declared.IsJSON() && (!declared.IsDecimal() || v.Sort != Number) {
		return false
	}
	var compact bytes.Buffer
	_ = json.Compact(&compact, v.Raw)         // it was parsed
	v.Raw, _ = json.Marshal(compact.String()) // a string always encodes
	return true
}

// unquote turns the string of a JSON field into its value. It leaves a string from before the field had that type.
func unquote(declared fieldtype.Type, v *Value) bool {
	var compact bytes.Buffer
	if !declared.IsJSON() || json.Compact(&compact, []byte(cmp.Or(v.Text, "null"))) != nil {
		return false
	}
	v.Raw = compact.Bytes()
	return true
}

// convert passes the values of a message's string fields to change, and reports whether that has changed any.
// The types resolve an Any. If they are nil, those of the binary do.
func convert(types Types, v *Value, message protoreflect.MessageDescriptor, change func(fieldtype.Type, *Value) bool) bool {
	if types == nil {
		types = protoregistry.GlobalTypes
	}
	defer v.open()()
	if url := v.Get("@type"); url != nil && message.FullName() == "google.protobuf.Any" {
		if packed, err := types.FindMessageByURL(url.Text); err == nil {
			message = packed.Descriptor()
		}
	}
	if v.Sort != Object || message.FullName().Parent() == "google.protobuf" {
		return false
	}
	return v.rewrite(func(i int, member *Value) bool {
		field := Field(message, v.Names[i])
		element := func(_ int, one *Value) bool {
			if inner := fieldtype.Element(field).Message(); inner != nil {
				return convert(types, one, inner, change)
			}
			return fieldtype.Element(field).Kind() == protoreflect.StringKind && change(fieldtype.Of(field), one)
		}
		switch {
		case field == nil:
			return false
		case field.Cardinality() == protoreflect.Repeated:
			defer member.open()()
			return member.rewrite(element)
		}
		return element(0, member)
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
