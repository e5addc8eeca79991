package entityext

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
)

// TableUpgrade converts the entries of a table from a former message type to the current one.
type TableUpgrade struct {
	From, To protoreflect.MessageType
	Convert  func(proto.Message) proto.Message
}

// Apply converts an encoded entry. It turns a panic of the application's function into an error.
func (u TableUpgrade) Apply(data []byte) (converted []byte, err error) {
	name, old := u.From.Descriptor().FullName(), u.From.New().Interface()
	if err := proto.Unmarshal(data, old); err != nil {
		return nil, fmt.Errorf("decode %s: %w", name, err)
	}
	defer func() {
		if p := recover(); p != nil {
			converted, err = nil, fmt.Errorf("the upgrade of %s panicked: %v", name, p)
		}
	}()
	fieldtype.Normalize(old)
	current := u.Convert(old)
	if !current.ProtoReflect().IsValid() {
		return nil, fmt.Errorf("the upgrade of %s returned nil", name)
	}
	return proto.MarshalOptions{Deterministic: true}.Marshal(current)
}

// Unconvertible is a key in an error's details. It marks the error of an entity whose state has a known type,
// but cannot be decoded or upgraded.
const Unconvertible = "unconvertible"

// JobsKind is the kind of the internal entity that stores the batch jobs.
const JobsKind = "writ.jobs"
