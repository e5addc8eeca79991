package commandjson

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/fieldtype"
	"writ/base/wire"
)

// These patterns and isWholeNumber check numbers and durations more strictly than protojson does. For example, protojson reads
// 12.00, "1.000" and 1.2e3 as the integers 12, 1 and 1200. Writ refuses such forms for an integer, because
// the author may have meant a decimal amount, or may have written "1.000" for one thousand.
var (
	duration  = regexp.MustCompile(`^-?[0-9]+(\.[0-9]{1,9})?s$`)
	thousands = regexp.MustCompile(`^-?[1-9][0-9]{0,2}(\.[0-9]{3})+$`)
)

// Types finds messages by their names.
type Types interface {
	protoregistry.MessageTypeResolver
	protoregistry.ExtensionTypeResolver
}

// IgnoreUnknown wraps m so that [Command] drops unknown JSON fields instead of refusing them. It is meant for
// records of other systems, which can gain fields at any time. An unknown name is still refused if it looks
// like a misspelling of a real field that the JSON does not set.
func IgnoreUnknown(m Types) Types { return lenient{m} }

type lenient struct{ Types }

// Field returns the field with this proto name or JSON name, or nil.
func Field(message protoreflect.MessageDescriptor, name string) protoreflect.FieldDescriptor {
	if field := message.Fields().ByTextName(name); field != nil {
		return field
	}
	return message.Fields().ByJSONName(name)
}

// checkSpelling returns an error if an unknown field name is probably a misspelling. That is the case if it
// matches a real field apart from case and punctuation, and the JSON object does not also set the real field.
func checkSpelling(v *Value, name string, message protoreflect.MessageDescriptor) error {
	bare := strings.NewReplacer("_", "", "-", "", " ", "", ".", "").Replace
	for i := range message.Fields().Len() {
		field := message.Fields().Get(i)
		if strings.EqualFold(bare(name), bare(field.TextName())) && v.Get(field.TextName()) == nil && v.Get(field.JSONName()) == nil {
			return fmt.Errorf("unknown field %q: the field is spelled %q", name, field.TextName())
		}
	}
	return nil
}

// Command converts the JSON object v to a command. The command's type is typeName, or the value of "@type" if
// typeName is empty. If it only lacks fields that JSON must give, Command returns it together with an [*OmittedError].
func Command(m Types, typeName string, v *Value) (*anypb.Any, error) {
	url := v.Get("@type")
	_, ignoreUnknown := m.(lenient)
	switch {
	case typeName != "" && ignoreUnknown:
		url = nil
	case typeName != "" && url != nil:
		return nil, errors.New(`leave "@type" out, since the type is named beside the fields`)
	case typeName == "":
		if url == nil || url.Sort != Text || url.Text == "" {
			return nil, errors.New(`its type is missing: add "@type":"type.googleapis.com/writ.account.v1.Deposit", or what the command is called`)
		}
		typeName = url.Text
	}
	mt, err := m.FindMessageByURL(typeName)
	if err != nil {
		return &anypb.Any{TypeUrl: typeName}, err
	}
	if err := checkFields(m, v, mt.Descriptor()); err != nil {
		return nil, err
	}
	// Without proto2 there are hardly any required fields, and the node that executes the command looks for them too.
	partial := mt.Descriptor().Syntax() == protoreflect.Proto3
	read := protojson.UnmarshalOptions{Resolver: m, DiscardUnknown: ignoreUnknown, AllowPartial: partial}
	packed := &anypb.Any{}
	if url != nil {
		err = unmarshal(read, v.Raw, packed, mt.Descriptor())
	} else {
		packed.Value, err = wire.Build(mt, len(v.Raw), func(command proto.Message) error { return Unmarshal(read, v.Raw, command) })
	}
	packed.TypeUrl = "type.googleapis.com/" + string(mt.Descriptor().FullName())
	if err != nil {
		return nil, fmt.Errorf("its fields do not fit %s", mt.Descriptor().FullName())
	}
	if omitted := Omitted(v, mt.Descriptor()); len(omitted) > 0 {
		return packed, &OmittedError{omitted}
	}
	return packed, nil
}

// checkFields returns an error for values that do not fit a message's fields, or that protojson might read
// differently than their author meant. The error names the field and says what to write.
func checkFields(m Types, v *Value, message protoreflect.MessageDescriptor) error {
	switch name := message.FullName(); {
	case name == "google.protobuf.Timestamp":
		if v.Sort != Text {
			return errors.New("write a time as 2026-01-05T10:00:00Z")
		}
		if _, err := time.Parse(time.RFC3339Nano, v.Text); err != nil {
			return fmt.Errorf("%q is not a time with its zone: write it as 2026-01-05T10:00:00Z or 2026-01-05T11:00:00+01:00", v.Text)
		}
		return nil
	case name == "google.protobuf.Duration":
		if v.Sort != Text || !duration.MatchString(v.Text) {
			return errors.New("write a duration in seconds, as \"90s\" or \"1.5s\"")
		}
		return nil
	case name == "google.protobuf.Any" && v.Sort == Object:
		_, err := Command(m, "", v)
		return err
	case name.Parent() == "google.protobuf" && message.Fields().Len() == 1 && strings.HasSuffix(string(name), "Value") && message.Fields().ByName("value") != nil:
		return checkField(m, v, message.Fields().ByName("value")) // Int64Value and the like are written as their value
	case name.Parent() == "google.protobuf":
		return nil // other well-known types have their own JSON form
	case v.Sort != Object:
		return fmt.Errorf("write an object with its fields: {%s}", fieldNames(message))
	}
	given := map[protoreflect.FullName]string{}
	for i, name := range v.Names {
		field := Field(message, name)
		if _, ignoreUnknown := m.(lenient); field == nil && ignoreUnknown {
			if err := checkSpelling(v, name, message); err != nil {
				return err
			}
			continue
		}
		if field == nil {
			if name == "@type" {
				continue
			}
			return fmt.Errorf("unknown field %q; its fields: %s", name, cmp.Or(fieldNames(message), "none"))
		}
		slot := field.FullName()
		if one := field.ContainingOneof(); one != nil {
			slot = one.FullName()
		}
		if given[slot] != "" {
			return fmt.Errorf("only one of %q and %q can be given", given[slot], name)
		}
		given[slot] = name
		if err := checkField(m, &v.Members[i], field); err != nil {
			return fmt.Errorf("%q: %w", name, err)
		}
	}
	return nil
}

func fieldNames(message protoreflect.MessageDescriptor) string {
	var names []string
	for i := range message.Fields().Len() {
		names = append(names, message.Fields().Get(i).TextName())
	}
	return strings.Join(names, ", ")
}

func checkField(m Types, v *Value, field protoreflect.FieldDescriptor) error {
	check := func(v *Value) error {
		if v.Sort == Number && fieldtype.Element(field).Kind() == protoreflect.StringKind && fieldtype.Of(field).IsDecimal() {
			return nil
		}
		err := checkValue(m, v, fieldtype.Element(field))
		if err != nil && fieldtype.Of(field).IsJSON() {
			return nil
		}
		return err
	}
	switch {
	case v.Sort == Null:
		return nil // null leaves the field unset
	case field.IsMap():
		if v.Sort != Object {
			return errors.New(`it has several values, each with a name: write {"name": …}`)
		}
		for _, name := range v.Names {
			if key := field.MapKey(); key.Kind() != protoreflect.BoolKind {
				if err := checkValue(m, &Value{Sort: Text, Text: name}, key); err != nil {
					return fmt.Errorf("%q: %w", name, err)
				}
			}
		}
	case field.IsList():
		if v.Sort != List {
			return errors.New("it has several values: write […, …]")
		}
	default:
		return check(v)
	}
	for i := range v.Members {
		if err := check(&v.Members[i]); err != nil {
			return err
		}
	}
	return nil
}

func checkValue(m Types, v *Value, field protoreflect.FieldDescriptor) error {
	var wrong string
	switch kind := field.Kind(); kind {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return checkFields(m, v, field.Message())
	case protoreflect.BoolKind:
		if v.Sort != Bool {
			wrong = "write true or false, without quotation marks"
		}
	case protoreflect.StringKind:
		if v.Sort != Text {
			wrong = fmt.Sprintf(`it must be text: write "%s"`, cmp.Or(v.Text, "…"))
		}
	case protoreflect.BytesKind:
		if _, err := base64.StdEncoding.DecodeString(v.Text); v.Sort != Text || err != nil {
			wrong = "it must be base64, in quotation marks"
		}
	case protoreflect.EnumKind:
		values := field.Enum().Values()
		if v.Sort != Number && (v.Sort != Text || values.ByName(protoreflect.Name(v.Text)) == nil) {
			var names []string
			for i := range values.Len() {
				names = append(names, string(values.Get(i).Name()))
			}
			wrong = "write one of " + strings.Join(names, ", ")
		}
	case protoreflect.FloatKind, protoreflect.DoubleKind:
		_, err := strconv.ParseFloat(v.Text, 64)
		if err != nil || v.Sort == Text && thousands.MatchString(v.Text) {
			wrong = "it is a number: write digits and a decimal point, without quotation marks"
		}
	default:
		wrong = wholeNumberIn(v, kind)
	}
	if wrong == "" {
		return nil
	}
	if v.Text != "" && field.Kind() != protoreflect.StringKind {
		wrong += fmt.Sprintf(", not %.40q", v.Text)
	}
	return errors.New(wrong)
}

// isWholeNumber reports whether a text has only digits and perhaps a minus, without leading zeros.
func isWholeNumber(text string) bool {
	digits := strings.TrimPrefix(text, "-")
	return digits == "0" || digits != "" && digits[0] != '0' && strings.TrimLeft(digits, "0123456789") == ""
}

// wholeNumberIn describes what is wrong with an integer, or returns "" if it is valid.
func wholeNumberIn(v *Value, kind protoreflect.Kind) string {
	if (v.Sort != Number && v.Sort != Text) || !isWholeNumber(v.Text) {
		return "it is a whole number: write digits alone, without a point, a comma or a unit"
	}
	bits := 64
	switch kind {
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind, protoreflect.Uint32Kind, protoreflect.Fixed32Kind:
		bits = 32
	}
	var err error
	switch kind {
	case protoreflect.Uint32Kind, protoreflect.Fixed32Kind, protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		_, err = strconv.ParseUint(v.Text, 10, bits)
	default:
		_, err = strconv.ParseInt(v.Text, 10, bits)
	}
	if err != nil {
		return "the number is out of range"
	}
	return ""
}
