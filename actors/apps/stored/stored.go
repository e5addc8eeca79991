// Package stored converts between JSON and the messages that a cluster has stored. It uses the history of the
// cluster's schemas, because stored data outlives the binary that wrote it.
package stored

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/wire"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// History finds a message with every field that it has had. It returns nil for a message that it lacks.
type History interface {
	Message(kind string, name protoreflect.FullName) protoreflect.MessageDescriptor
}

// Types resolves messages as the history of a kind defines them.
type Types struct {
	// Types resolves the messages that the history lacks.
	commandjson.Types
	// History may be nil.
	History History
	// Kind stores, handles or has emitted the messages.
	Kind string
}

// TypesOf returns the types of a kind's stored messages on a node.
func TypesOf(registry *model.Registry, kind string) Types {
	return Types{Types: registry.Types(kind), History: registry.History, Kind: kind}
}

// KindOf returns the kind that defines the messages in an event of a lane. That is its emitter, unless Writ has
// wrapped one of the destination's own messages.
func KindOf(lane *nodev1.LaneName, event *recordv1.Payload) string {
	if name := event.GetType(); name == "writ.sink.v1.Answer" || name == "writ.source.v1.Command" {
		return lane.GetDestination().GetKind()
	}
	return lane.GetSource().GetKind()
}

// FindMessageByName implements protoregistry.MessageTypeResolver. The histories of other apps come last.
func (t Types) FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if t.History == nil {
		return t.Types.FindMessageByName(name)
	}
	if d := t.History.Message(t.Kind, name); d != nil {
		return dynamicpb.NewMessageType(d), nil
	}
	current, err := t.Types.FindMessageByName(name)
	if err != nil {
		if d := t.History.Message("", name); d != nil {
			return dynamicpb.NewMessageType(d), nil
		}
	}
	return current, err
}

// FindMessageByURL implements protoregistry.MessageTypeResolver.
func (t Types) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	return t.FindMessageByName(protoreflect.FullName(url[strings.LastIndexByte(url, '/')+1:]))
}

// Retry encodes a command that its kind's current version refuses, because an earlier version may have
// executed it. The result can only be replayed. If no version has its fields, it is [Unreadable].
func (t Types) Retry(name string, fields *commandjson.Value) *anypb.Any {
	command, err := commandjson.Command(t, name, fields)
	if _, omits := errors.AsType[*commandjson.OmittedError](err); (err == nil || omits) && command != nil && !t.losesFault(name, fields, command) {
		return command
	}
	if name == "" {
		name = fields.Get("@type").Text
	}
	return Unreadable(name)
}

// losesFault reports whether a command's encoding lacks what the current version refuses in its JSON, such as an omitted
// field, or a removed one with its zero value. A node would execute it.
func (t Types) losesFault(name string, fields *commandjson.Value, command *anypb.Any) bool {
	if _, err := commandjson.Command(t.Types, name, fields); err == nil {
		return false
	}
	m, err := wire.Unpack(t.Types, command)
	if err != nil {
		return false
	}
	_, refused := model.UnknownField(m)
	return !refused
}

// Unreadable returns a command that no node can decode. Sending it only looks up its idempotency key.
func Unreadable(name string) *anypb.Any {
	return &anypb.Any{TypeUrl: "type.googleapis.com/" + name[strings.LastIndexByte(name, '/')+1:], Value: []byte{0xff}}
}

// Normalized returns an encoded message with the values that a handler sees. It does not expand the message's lists.
func Normalized(of protoreflect.MessageDescriptor, data []byte) ([]byte, error) {
	m, err := wire.Read(of, data)
	if err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: true, AllowPartial: true}.Marshal(fieldtype.NormalizedView(m, nil))
}

// JSON is a message in protobuf's JSON form.
type JSON struct {
	Text json.RawMessage
	// Unknown holds the fields that no schema names, by a path such as "lines[2].7". Integers are decimal, and
	// other values are in base64.
	Unknown map[string]string
}

// JSON formats a message with the values that a handler sees. It first unpacks an Any. A removed
// field appears only if it is set.
func (t Types) JSON(m proto.Message, o protojson.MarshalOptions) (j JSON, err error) {
	if m, j.Text, err = t.format(m, o); err != nil {
		return j, err
	}
	err = protorange.Options{Resolver: t}.Range(m.ProtoReflect(), func(at protopath.Values) error {
		if last := at.Index(-1); last.Step.Kind() == protopath.UnknownAccessStep {
			j.addUnknown(at.Path[1:len(at.Path)-1].String(), last.Value.Bytes())
		}
		return nil
	}, nil)
	return j, err
}

// Text is like [Types.JSON], without the cost of searching for unknown fields.
func (t Types) Text(m proto.Message, o protojson.MarshalOptions) (json.RawMessage, error) {
	_, text, err := t.format(m, o)
	return text, err
}

func (t Types) format(m proto.Message, o protojson.MarshalOptions) (unpacked proto.Message, text []byte, err error) {
	if packed, ok := m.(*anypb.Any); ok {
		if m, err = wire.Unpack(t, packed); err != nil {
			return nil, nil, err
		}
	}
	o.Resolver, o.AllowPartial = t, true
	text, err = commandjson.Marshal(o, withoutUnsetRemoved{fieldtype.NormalizedView(m, isRemovedField).ProtoReflect()})
	return m, text, err
}

// Memory estimates the bytes that [Types.Text] needs for a message, which may be nil.
func (t Types) Memory(packed *anypb.Any) int64 {
	of, err := t.FindMessageByURL(packed.GetTypeUrl())
	if err != nil {
		return int64(len(packed.GetValue()))
	}
	bytes := wire.Measure(of.Descriptor(), packed.GetValue()).JSON()
	if fieldtype.MayHaveJSON(of.Descriptor()) { // the text is parsed and written again
		bytes *= 2
	}
	return bytes
}

func (j *JSON) addUnknown(path string, raw []byte) {
	if j.Unknown == nil {
		j.Unknown = map[string]string{}
	}
	for len(raw) > 0 {
		number, typ, size := protowire.ConsumeField(raw) // it is valid, because its message was decoded
		_, _, tag := protowire.ConsumeTag(raw)
		value := raw[tag:size]
		if typ == protowire.BytesType {
			value, _ = protowire.ConsumeBytes(value)
		}
		text := base64.StdEncoding.EncodeToString(value)
		if typ == protowire.VarintType {
			n, _ := protowire.ConsumeVarint(value)
			text = strconv.FormatInt(int64(n), 10)
		}
		name := strings.TrimPrefix(fmt.Sprintf("%s.%d", path, number), ".")
		if earlier, repeated := j.Unknown[name]; repeated {
			text = earlier + "," + text
		}
		j.Unknown[name], raw = text, raw[size:]
	}
}

// UnknownMember is the member in which [JSON.Whole] lists the fields that no schema names.
const UnknownMember = "@unknown"

// Whole returns the text together with the unknown fields.
func (j JSON) Whole() json.RawMessage {
	if len(j.Unknown) == 0 {
		return j.Text
	}
	members, isObject := bytes.CutSuffix(j.Text, []byte("}"))
	if !isObject { // a well-known type
		members = append([]byte(`{"value":`), j.Text...)
	}
	separator := ","
	if string(bytes.TrimSpace(members)) == "{" {
		separator = ""
	}
	unknown, _ := json.Marshal(j.Unknown) // it cannot fail for strings
	return fmt.Appendf(nil, "%s%s%q:%s}", members, separator, UnknownMember, unknown)
}
