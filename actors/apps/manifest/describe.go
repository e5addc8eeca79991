package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
)

// Describe returns the manifest of kinds that are written in Go, as a line of JSON without its newline. The
// manifest includes the proto file of each message that the kinds use, and of each extra message that is
// passed in. It does not depend on the order of the declarations.
func Describe(app string, kinds []model.Definer, emitsTo []string, messages ...proto.Message) ([]byte, error) {
	if _, err := model.NewRegistry(kinds...); err != nil {
		return nil, err
	}
	m := &appv1.Manifest{App: app, EmitsTo: emitsTo, FullRequests: len(emitsTo) > 0}
	var files []protoreflect.FileDescriptor
	var errs []error
	for _, k := range kinds {
		kind, err := k.Definition().Describe()
		if err != nil {
			errs = append(errs, fmt.Errorf("kind %q: %w", k.Definition().Name(), err))
		}
		m.Kinds, m.FullRequests = append(m.Kinds, kind), m.GetFullRequests() || len(kind.GetSinks()) > 0
		for _, name := range usedMessages(kind) {
			d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
			if err != nil {
				return nil, fmt.Errorf("message %s: %w", name, err)
			}
			files = append(files, d.ParentFile())
		}
	}
	for _, message := range messages {
		files = append(files, message.ProtoReflect().Descriptor().ParentFile())
	}
	sortDeclarations(m)
	slices.SortFunc(files, func(a, b protoreflect.FileDescriptor) int { return cmp.Compare(a.Path(), b.Path()) })
	var err error
	if m.Descriptors, err = encodeFiles(files); errors.Join(append(errs, err)...) != nil {
		return nil, errors.Join(append(errs, err)...)
	}
	canonicalize(m)
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	// Remove the white space, which protojson varies between builds and which would change the hash.
	var line bytes.Buffer
	if err := json.Compact(&line, text); err != nil {
		return nil, err
	}
	_, err = Parse(line.Bytes())
	return line.Bytes(), err
}
