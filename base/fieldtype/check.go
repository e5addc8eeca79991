package fieldtype

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	schemav1 "writ/proto/writ/schema/v1"
)

// Violation is a value that does not fit its field's declaration.
type Violation struct {
	Field protoreflect.FieldDescriptor
	// Path locates the value, as in "lines[2].price".
	Path string
	// Problem says what the value must be. It does not quote the value.
	Problem string
}

func (v Violation) String() string { return v.Path + ": " + v.Problem }

// Missing reports whether the violation is the lack of a required value.
func (v Violation) Missing() bool { return v.Problem == errRequired.Error() }

// Lack returns the violation of a field that has no value.
func Lack(f protoreflect.FieldDescriptor, path string) Violation {
	return Violation{f, path, errRequired.Error()}
}

// CheckInput returns the bad values and the missing required fields of a message from outside, at most one for each
// declared field.
func CheckInput(m proto.Message) []Violation {
	c := checker{input: true}
	c.message(m.ProtoReflect(), fieldsOf(m.ProtoReflect().Descriptor()))
	return c.found
}

// CheckStored is like [CheckInput], but no field is required, because the message may be older than the field.
func CheckStored(m proto.Message) []Violation {
	var c checker
	c.message(m.ProtoReflect(), fieldsOf(m.ProtoReflect().Descriptor()))
	return c.found
}

// Error returns the violations as one error, or nil if there are none.
func Error(violations []Violation) error {
	if len(violations) == 0 {
		return nil
	}
	var texts []string
	for _, v := range violations {
		texts = append(texts, v.String())
	}
	return fmt.Errorf("%.1000s", strings.Join(texts, "; "))
}

const maxSafeInteger = 1<<53 - 1

var (
	errRequired = errors.New("is required")
	errUnsafe   = fmt.Errorf("must be between -%d and %[1]d", int64(maxSafeInteger))
)

type checker struct {
	input bool
	found []Violation
}

func (c *checker) add(f field, path string, problem error) {
	if problem != nil && !slices.ContainsFunc(c.found, func(v Violation) bool { return v.Field == f.desc }) {
		c.found = append(c.found, Violation{f.desc, path, problem.Error()})
	}
}

func (c *checker) message(m protoreflect.Message, fields []field) {
	for _, f := range fields {
		switch oneof := f.desc.ContainingOneof(); {
		case m.Has(f.desc):
			c.field(f, m.Get(f.desc))
		case !c.input || !f.GetRequired():
		case !IsVariant(f.desc):
			c.add(f, f.desc.TextName(), errRequired)
		case m.WhichOneof(oneof) == nil:
			c.add(field{desc: oneof.Fields().Get(0)}, string(oneof.Name()), errRequired)
		}
	}
}

func (c *checker) field(f field, v protoreflect.Value) {
	var within []field // looked up once for all elements
	if inner := Element(f.desc).Message(); inner != nil {
		within = fieldsOf(inner)
	}
	switch {
	case f.desc.IsList():
		for i := range v.List().Len() {
			c.value(f, within, protoreflect.ValueOfInt64(int64(i)), v.List().Get(i))
		}
	case f.desc.IsMap():
		for key, element := range v.Map().Range {
			c.value(f, within, key.Value(), element)
		}
	default:
		c.value(f, within, protoreflect.Value{}, v)
	}
}

// value checks one value, whose key is valid in a list or a map. It builds paths only for violations.
func (c *checker) value(f field, within []field, key, v protoreflect.Value) {
	before := len(c.found)
	switch v := v.Interface().(type) {
	case protoreflect.Message:
		c.message(v, within)
	case string:
		_, err := f.Read(v)
		if v == "" && c.input && f.GetRequired() && f.IsText() && f.Member(v) == nil {
			err = errRequired
		}
		c.add(f, "", err)
	case int64:
		if f.GetType() == schemav1.Type_SAFE_INTEGER && (v > maxSafeInteger || v < -maxSafeInteger) {
			c.add(f, "", errUnsafe)
		}
	case uint64:
		if f.GetType() == schemav1.Type_SAFE_INTEGER && v > maxSafeInteger {
			c.add(f, "", errUnsafe)
		}
	}
	for i := before; i < len(c.found); i++ {
		name := f.desc.TextName()
		if key.IsValid() {
			name += fmt.Sprintf("[%.64s]", key.String())
		}
		c.found[i].Path = fmt.Sprintf("%.256s", strings.TrimSuffix(name+"."+c.found[i].Path, "."))
	}
}
