package model

import (
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// Messages holds message types by their full names.
type Messages map[protoreflect.FullName]protoreflect.MessageType

// Types resolves message types for the data of one kind, as of one [Snapshot].
type Types struct {
	own, shared Messages
	compiled    bool
}

// Types returns the types of the messages that a kind stores, handles or has emitted. Apps may define one name
// differently, so the kind's own definition comes first. If it has none, or the kind is unknown, those of all
// apps follow, and then those that are linked into the binary.
func (r *Registry) Types(kind string) Types {
	s := r.Load()
	own, known := s.KindMessages[kind]
	return Types{own: own, shared: s.Messages, compiled: known && own == nil}
}

// Own returns a message as the kind's app defines it, or the binary if the kind is compiled. It may return nil.
func (t Types) Own(name protoreflect.FullName) protoreflect.MessageType {
	if !t.compiled {
		return t.own[name]
	}
	linked, _ := protoregistry.GlobalTypes.FindMessageByName(name)
	return linked
}

// FindMessageByName implements protoregistry.MessageTypeResolver.
func (t Types) FindMessageByName(name protoreflect.FullName) (protoreflect.MessageType, error) {
	if own := t.Own(name); own != nil {
		return own, nil
	}
	if shared := t.shared[name]; shared != nil {
		return shared, nil
	}
	return protoregistry.GlobalTypes.FindMessageByName(name)
}

// FindMessageByURL implements protoregistry.MessageTypeResolver.
func (t Types) FindMessageByURL(url string) (protoreflect.MessageType, error) {
	return t.FindMessageByName(protoreflect.FullName(url[strings.LastIndexByte(url, '/')+1:]))
}

// FindExtensionByName implements protoregistry.ExtensionTypeResolver. Apps have no extensions.
func (Types) FindExtensionByName(name protoreflect.FullName) (protoreflect.ExtensionType, error) {
	return protoregistry.GlobalTypes.FindExtensionByName(name)
}

// FindExtensionByNumber implements protoregistry.ExtensionTypeResolver.
func (Types) FindExtensionByNumber(message protoreflect.FullName, field protoreflect.FieldNumber) (protoreflect.ExtensionType, error) {
	return protoregistry.GlobalTypes.FindExtensionByNumber(message, field)
}

// TypeOf returns the protobuf type of a message, given the zero value of its Go type. It returns nil if
// the Go type is an interface. It also returns nil for a dynamic message, whose zero value panics when asked
// for its type.
func TypeOf(zero proto.Message) (t protoreflect.MessageType) {
	if zero == nil {
		return nil
	}
	defer func() {
		if recover() != nil {
			t = nil
		}
	}()
	return zero.ProtoReflect().Type()
}

// Linked reports whether t is the type that the global protobuf registry has under its name. If it is not, a
// stored message of that type cannot be decoded again.
func Linked(t protoreflect.MessageType) bool {
	if t == nil {
		return false
	}
	found, err := protoregistry.GlobalTypes.FindMessageByName(t.Descriptor().FullName())
	return err == nil && found == t
}

// NameOf returns the full name of a message type, or "" for nil.
func NameOf(t protoreflect.MessageType) string {
	if t == nil {
		return ""
	}
	return string(t.Descriptor().FullName())
}
