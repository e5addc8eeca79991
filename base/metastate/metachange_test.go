package metastate_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/format"
	"writ/base/metastate"
	nodev1 "writ/proto/writ/node/v1"
)

// change takes a state through a command, and returns the result and the command.
func change(t *testing.T, base *nodev1.MetaState, edit func(*nodev1.MetaState)) (*nodev1.MetaState, []byte) {
	t.Helper()
	before, next := proto.CloneOf(base), proto.CloneOf(base)
	edit(next)
	command, err := metastate.EncodeChange(base, next)
	got := base
	if command != nil {
		got, err = metastate.ApplyChange(base, command)
	}
	if err != nil || !proto.Equal(got, next) || !proto.Equal(base, before) {
		t.Fatalf("%v\nfrom %v\n got %v\nwant %v\nbase %v", err, before, got, next, base)
	}
	return got, command
}

// mutate changes a random field of any type, so that new fields of the state are covered.
func mutate(r *rand.Rand, m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	if fields.Len() == 0 || depth > 4 {
		return
	}
	field := fields.Get(r.IntN(fields.Len()))
	value := func(of protoreflect.FieldDescriptor, v protoreflect.Value) protoreflect.Value {
		n := r.IntN(4)
		switch v.Interface().(type) {
		case protoreflect.Message:
			mutate(r, v.Message(), depth+1)
			return v
		case protoreflect.EnumNumber:
			return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n))
		case bool:
			return protoreflect.ValueOfBool(n > 1)
		}
		for _, x := range []any{int32(n), int64(n), uint32(n), uint64(n), float32(n), float64(n), fmt.Sprint(n), []byte{byte(n)}} {
			if fmt.Sprintf("%T", x) == fmt.Sprintf("%T", v.Interface()) {
				return protoreflect.ValueOf(x)
			}
		}
		panic(of.FullName())
	}
	switch {
	case r.IntN(12) == 0:
		m.Clear(field)
	case field.IsMap():
		entries, key := m.Mutable(field).Map(), value(field, field.MapKey().Default()).MapKey()
		entries.Set(key, value(field, entries.NewValue()))
		if r.IntN(3) == 0 {
			entries.Clear(key)
		}
	case field.IsList():
		list := m.Mutable(field).List()
		list.Append(value(field, list.NewElement()))
		i, j := r.IntN(list.Len()), list.Len()-1
		a, b := list.Get(i), list.Get(j)
		list.Set(i, value(field, b))
		list.Set(j, a)
		if r.IntN(3) == 0 {
			list.Truncate(j)
		}
	case field.Message() != nil:
		value(field, m.Mutable(field))
	default:
		m.Set(field, value(field, m.Get(field)))
	}
}

func TestAnyChangeArrives(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		t.Log("seed", seed)
		r, state := rand.New(rand.NewPCG(seed, 0)), &nodev1.MetaState{ActiveFormat: format.Max}
		for range 200 {
			state, _ = change(t, state, func(s *nodev1.MetaState) {
				for range 1 + r.IntN(8) {
					mutate(r, s.ProtoReflect(), 0)
				}
				s.ActiveFormat = format.Max
			})
		}
	}
}

func large() *nodev1.MetaState {
	s := &nodev1.MetaState{ActiveFormat: format.Max, Nodes: map[string]*nodev1.NodeEntry{}, AuditLog: &nodev1.AuditLog{}}
	for shard := range uint32(4096) {
		p := &nodev1.ShardPlacement{Shard: shard, RangeFirst: uint64(shard) << 52, RangeLast: uint64(shard+1)<<52 - 1, Epoch: 1, Formed: true}
		for i := range uint32(3) {
			name := fmt.Sprint("node-", (shard+i)%100)
			s.ReplicaGeneration++
			s.Nodes[name] = &nodev1.NodeEntry{Name: name, Incarnation: strings.Repeat("i", 26)}
			p.Replicas, p.Preferred = append(p.Replicas, &nodev1.ReplicaPlacement{Node: name, Incarnation: s.Nodes[name].Incarnation, Generation: s.ReplicaGeneration}), name
		}
		s.Shards = append(s.Shards, p)
		s.AuditLog.Orders = append(s.AuditLog.Orders, &nodev1.Order{Who: fmt.Sprint(shard)})
	}
	return s
}

func TestSmallChangesOfALargeState(t *testing.T) {
	t.Parallel()
	state := large()
	for name, edit := range map[string]func(*nodev1.MetaState){
		"move one shard": func(s *nodev1.MetaState) {
			s.ReplicaGeneration++
			s.Shards[2000].Replicas[0].Node, s.Shards[2000].Replicas[0].Generation = "node-77", s.ReplicaGeneration
		},
		"replace a shard by two": func(s *nodev1.MetaState) {
			s.Shards = append([]*nodev1.ShardPlacement{{Shard: 4096}, {Shard: 4097}}, s.Shards[1:]...)
		},
		"drain a node": func(s *nodev1.MetaState) { s.Nodes["node-7"].State = nodev1.NodeEntry_DRAINING },
		"rotate the audit log": func(s *nodev1.MetaState) {
			s.AuditLog.Orders = append(s.AuditLog.Orders[1:], &nodev1.Order{Who: "new"})
		},
	} {
		_, command := change(t, state, edit)
		t.Logf("%s: %d bytes, of a state of %d", name, len(command), proto.Size(state))
		if len(command) > 2000 {
			t.Errorf("%s takes more than 2 kB", name)
		}
	}
}

// Fields of a later version cannot be named by a patch.
func TestWholeStates(t *testing.T) {
	t.Parallel()
	unknown := protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1)
	for _, active := range []uint32{format.Base, format.Max} {
		next, encoded := change(t, &nodev1.MetaState{ClusterId: "c", ActiveFormat: active}, func(s *nodev1.MetaState) { s.ProtoReflect().SetUnknown(unknown) })
		command := &nodev1.MetaCommand{}
		if err := proto.Unmarshal(encoded, command); err != nil || command.GetPatch() != nil || !proto.Equal(command.GetNext(), next) || command.GetFormat() != max(active, format.Oldest) {
			t.Errorf("format %d: %v, %v", active, command, err)
		}
		change(t, next, func(s *nodev1.MetaState) { s.Replication++ })
	}
}

func TestCommandsThatDoNotApply(t *testing.T) {
	t.Parallel()
	state := &nodev1.MetaState{Version: 1}
	patch := func(f *nodev1.FieldPatch) *nodev1.MetaCommand {
		return &nodev1.MetaCommand{BaseVersion: 1, Patch: &nodev1.Patch{Fields: []*nodev1.FieldPatch{f}}}
	}
	for name, command := range map[string]*nodev1.MetaCommand{
		"outdated":            {Patch: &nodev1.Patch{}},
		"unknown field":       patch(&nodev1.FieldPatch{Number: 999}),
		"run beyond the list": patch(&nodev1.FieldPatch{Number: 4, Runs: []*nodev1.ListRun{{Kept: 1}}}),
		"runs of no list":     patch(&nodev1.FieldPatch{Number: 1, Runs: []*nodev1.ListRun{{}}}),
		"patch of no message": patch(&nodev1.FieldPatch{Number: 1, Patch: &nodev1.Patch{}}),
	} {
		encoded, _ := proto.Marshal(command)
		if got, err := metastate.ApplyChange(state, encoded); got != state || err == nil || errors.Is(err, metastate.ErrOutdated) != (name == "outdated") {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

func TestDraftSharesOnlyTheHistoryOfSchemas(t *testing.T) {
	t.Parallel()
	state := &nodev1.MetaState{Nodes: map[string]*nodev1.NodeEntry{"n1": {Zone: "a"}}, SchemaHistory: &nodev1.SchemaHistory{Revision: 1}}
	draft := metastate.Draft(state)
	if !proto.Equal(draft, state) || draft.GetSchemaHistory() != state.GetSchemaHistory() || draft.GetNodes()["n1"] == state.GetNodes()["n1"] {
		t.Errorf("the draft of %v is %v", state, draft)
	}
}
