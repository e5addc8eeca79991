package sink

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"maps"
	"slices"
	"strconv"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// foreignFields holds the JSON form of a message's fields that only other apps declare. Workers keep unknown
// fields, so an event has them if its emitter passes on a message of an app whose copy is newer.
type foreignFields struct {
	// own holds the message's fields by name.
	own map[string]json.RawMessage
	// nested holds those of the messages within it, by a field's name, a list's index or a map's key.
	nested map[string]*foreignFields
}

// takeForeign moves the fields that the emitter's app has never declared, but another app does, out of a message.
// It returns nil if there are none.
func (k *sink) takeForeign(row *recordv1.Row, m protoreflect.Message) *foreignFields {
	var found *foreignFields
	for f, v := range m.Range {
		if fieldtype.Element(f).Message() != nil {
			found = found.with(f.TextName(), k.takeForeignIn(row, f, v))
		}
	}
	var kept []byte
	records := splitByNumber(m.GetUnknown())
	for _, number := range slices.Sorted(maps.Keys(records)) {
		name, value, ok := k.readForeign(row, m, number, records[number])
		if !ok {
			kept = append(kept, records[number]...)
			continue
		}
		if found == nil {
			found = newForeignFields()
		}
		if value != nil {
			found.own[name] = value
		}
	}
	if len(records) > 0 {
		m.SetUnknown(kept)
	}
	return found
}

// takeForeignIn calls takeForeign for the messages in a field.
func (k *sink) takeForeignIn(row *recordv1.Row, f protoreflect.FieldDescriptor, v protoreflect.Value) (found *foreignFields) {
	switch {
	case f.IsMap():
		for key, element := range v.Map().Range {
			found = found.with(key.String(), k.takeForeign(row, element.Message()))
		}
	case f.IsList():
		for i := range v.List().Len() {
			found = found.with(strconv.Itoa(i), k.takeForeign(row, v.List().Get(i).Message()))
		}
	default:
		found = k.takeForeign(row, v.Message())
	}
	return found
}

// splitByNumber groups the unknown fields of a decoded message.
func splitByNumber(raw []byte) map[protowire.Number][]byte {
	records := map[protowire.Number][]byte{}
	for len(raw) > 0 {
		number, _, size := protowire.ConsumeField(raw)
		if size < 0 {
			size = len(raw)
		}
		records[number], raw = append(records[number], raw[:size]...), raw[size:]
	}
	return records
}

// readForeign reads an unknown field of a message with the other apps' copies, and reports whether one of them can.
// The value is nil if the field must be left out, because the copies disagree or the emitter uses its name.
func (k *sink) readForeign(row *recordv1.Row, m protoreflect.Message, number protowire.Number, raw []byte) (name string, value json.RawMessage, ok bool) {
	if k.everDeclared(row.GetSource().GetKind(), m, number, raw) {
		return "", nil, false
	}
	registry, seen := k.cfg.Registry, map[protoreflect.MessageDescriptor]bool{}
	for kind := range registry.Load().Kinds {
		t := registry.Types(kind).Own(m.Descriptor().FullName())
		if t == nil || seen[t.Descriptor()] || t.Descriptor().Fields().ByNumber(number) == nil {
			continue
		}
		seen[t.Descriptor()] = true
		ownName := t.Descriptor().Fields().ByNumber(number).TextName()
		switch members, fits := k.membersOf(row, t.New(), raw); {
		case !fits:
		case !ok:
			name, value, ok = ownName, members[ownName], true
		case ownName != name || !bytes.Equal(members[ownName], value):
			return "", nil, true
		}
	}
	if m.Descriptor().Fields().ByTextName(name) != nil {
		return "", nil, ok
	}
	return name, value, ok
}

// everDeclared reports whether any version of the emitter's app has declared a field of a message.
func (k *sink) everDeclared(emitter string, m protoreflect.Message, number protowire.Number, raw []byte) bool {
	history := k.cfg.Registry.History
	if history == nil || m.Descriptor().Fields().ByNumber(number) != nil {
		return true
	}
	if all := history.Message(emitter, m.Descriptor().FullName()); all != nil && all.Fields().ByNumber(number) != nil {
		return true
	}
	alone := m.New() // a full history remembers only the numbers of removed fields
	alone.SetUnknown(raw)
	return history.DropRemoved(emitter, emitter, alone.Interface())
}

// membersOf decodes fields into an empty message, and returns the members of its JSON form. It reports whether that
// has lost nothing.
func (k *sink) membersOf(row *recordv1.Row, m protoreflect.Message, raw []byte) (members map[string]json.RawMessage, fits bool) {
	if err := proto.Unmarshal(raw, m.Interface()); err != nil || len(m.GetUnknown()) > 0 {
		return nil, false
	}
	foreign := k.takeForeign(row, m)
	if _, unknown := model.DropReserved(m.Interface()); unknown {
		return nil, false
	}
	message := m.Interface()
	if row.GetZeros() != nil {
		message = fieldtype.PlainDecimals(message)
	}
	text, err := k.encode(message, foreign, nil)
	if err == nil {
		err = json.Unmarshal(text, &members)
	}
	return members, err == nil
}

func newForeignFields() *foreignFields {
	return &foreignFields{map[string]json.RawMessage{}, map[string]*foreignFields{}}
}

// with adds the fields of a nested value. Both may be nil.
func (f *foreignFields) with(key string, inner *foreignFields) *foreignFields {
	if inner == nil {
		return f
	}
	if f == nil {
		f = newForeignFields()
	}
	f.nested[key] = inner
	return f
}

// addTo returns the JSON form of a message, list or map with the fields added.
func (f *foreignFields) addTo(text json.RawMessage) (_ json.RawMessage, err error) {
	if f == nil {
		return text, nil
	}
	if bytes.HasPrefix(text, []byte("[")) {
		var elements []json.RawMessage
		err = json.Unmarshal(text, &elements)
		for i := 0; i < len(elements) && err == nil; i++ {
			elements[i], err = f.nested[strconv.Itoa(i)].addTo(elements[i])
		}
		if err != nil {
			return nil, err
		}
		return joinJSON(elements)
	}
	var members map[string]json.RawMessage
	if err := json.Unmarshal(text, &members); err != nil {
		return nil, err
	}
	for key, inner := range f.nested {
		if members[key], err = inner.addTo(members[key]); err != nil {
			return nil, err
		}
	}
	maps.Copy(members, f.own)
	return joinJSON(members)
}

// joinJSON writes a list or an object without changing the texts in it.
func joinJSON[T []json.RawMessage | map[string]json.RawMessage](parts T) (json.RawMessage, error) {
	return jsonv2.Marshal(parts, json.DefaultOptionsV1(), jsontext.EscapeForHTML(false), jsontext.EscapeForJS(false))
}
