package schema

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"writ/actors/entity"
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// maxPredecessors is the number of earlier schemas to which a node of version 0.4.0 may be rolled back.
const maxPredecessors = 32

// Record returns the record that replaces a kind's old one, which may be nil, in a cluster of format 5. Unless
// the two are compatible, a node of version 0.4.0 can no longer be rolled back without a comparison.
func Record(old *nodev1.KindRecord, def *entity.Definition, compatible bool) (*nodev1.KindRecord, error) {
	stored, files := messageSet{}, map[string]protoreflect.FileDescriptor{}
	for _, m := range storedMessages(nil, def) {
		stored.add(m)
	}
	r := &nodev1.KindRecord{Schema: Describe(def)}
	for _, name := range slices.Sorted(maps.Keys(stored)) {
		m := stored[name]
		if !m.IsMapEntry() {
			r.Messages = append(r.Messages, string(name))
		}
		files[m.ParentFile().Path()] = m.ParentFile()
		for i := range m.Fields().Len() {
			if enum := m.Fields().Get(i).Enum(); enum != nil {
				files[enum.ParentFile().Path()] = enum.ParentFile()
			}
		}
	}
	set := &descriptorpb.FileDescriptorSet{}
	for _, path := range slices.Sorted(maps.Keys(files)) {
		file := protodesc.ToFileDescriptorProto(files[path])
		file.SourceCodeInfo, file.Service = nil, nil
		set.File = append(set.File, file)
	}
	var err error
	if r.Descriptors, err = (proto.MarshalOptions{Deterministic: true}).Marshal(set); err != nil {
		return nil, err
	}
	if r.Fingerprint, err = fingerprint(r); err != nil || old == nil {
		return r, err
	}
	if compatible {
		r.Predecessors = append(slices.Clone(old.GetPredecessors()), old.GetFingerprint())
		r.Predecessors = r.GetPredecessors()[max(0, len(r.GetPredecessors())-maxPredecessors):]
	}
	recorded, err := recordedMessages(old)
	used := members(stored, isCurrent)
	r.Removed = members(recorded, isCurrent)
	maps.Copy(r.GetRemoved(), old.GetRemoved())
	maps.DeleteFunc(r.GetRemoved(), func(member, _ string) bool { return used[member] != "" })
	return r, err
}

func fingerprint(m proto.Message) (uint64, error) {
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	hash := sha256.Sum256(encoded)
	return binary.BigEndian.Uint64(hash[:]), err
}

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

// requireReservation makes the removal of a number that is not reserved a breaking change, if the cluster's format
// has no history of schemas to remember the number.
func (c *check) requireReservation(change *Change) {
	if change.needsReservation == "" || c.Format >= format.SchemaHistory {
		return
	}
	change.state("%s but not reserved", change.fact).so("timers and events that hold it stop").advise(`run "writ cluster upgrade" first`)
	if c.program == Compiled {
		change.advise("%s, or add %s", change.advice, change.needsReservation)
	}
	change.Breaks, change.keepsValues = true, true
}
