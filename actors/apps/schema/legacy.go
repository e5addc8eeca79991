package schema

import (
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	nodev1 "writ/proto/writ/node/v1"
)

// FromRecords returns the history of the compiled kinds of a cluster of format 5.
func FromRecords(records map[string]*nodev1.KindRecord) (*History, error) {
	if len(records) == 0 {
		return nil, nil
	}
	kinds, messages, removed := map[string]*nodev1.KindHistory{}, messageSet{}, map[string]string{}
	for _, kind := range slices.Sorted(maps.Keys(records)) {
		r := records[kind]
		recorded, err := recordedMessages(r)
		if err != nil {
			return nil, fmt.Errorf("the recorded schema of kind %s: %w", kind, err)
		}
		// The record of a removed kind is not updated, so two records can define a message differently.
		// Prefer the definition that this binary has, and keep the names of the other one.
		for name, m := range recorded {
			if messages[name] == nil || sameFields(m, linkedMessage(name)) {
				messages[name] = m
			}
		}
		maps.Copy(removed, members(recorded, isCurrent))
		maps.Copy(removed, r.GetRemoved())
		kinds[kind] = &nodev1.KindHistory{Schema: r.GetSchema(), Stored: r.GetMessages()}
	}
	p, err := newVersion(kinds, messages)
	if err != nil {
		return nil, err
	}
	used := members(messages, isCurrent)
	maps.DeleteFunc(removed, func(member, _ string) bool { return used[member] != "" })
	p.Removed = removed
	return Load(&nodev1.SchemaHistory{Programs: map[string]*nodev1.ProgramHistory{Compiled: p}}), nil
}

func sameFields(a, b protoreflect.MessageDescriptor) bool {
	return b != nil && len(compareMessage(a, b)) == 0 && a.Fields().Len() == b.Fields().Len()
}

// recordedMessages returns the message types that a KindRecord describes, which are those that the kind
// stores. It returns none if the KindRecord has no descriptors.
func recordedMessages(record *nodev1.KindRecord) (messageSet, error) {
	set := &descriptorpb.FileDescriptorSet{}
	if err := proto.Unmarshal(record.GetDescriptors(), set); err != nil {
		return nil, err
	}
	// Allow unresolved imports, because a KindRecord holds only the proto files that define stored messages.
	files, err := protodesc.FileOptions{AllowUnresolvable: true}.NewFiles(set)
	if err != nil {
		return nil, err
	}
	all := messageSet{}
	for _, name := range record.GetMessages() {
		found, _ := files.FindDescriptorByName(protoreflect.FullName(name))
		if m, ok := found.(protoreflect.MessageDescriptor); ok {
			all[m.FullName()] = m
		}
	}
	return all, nil
}
