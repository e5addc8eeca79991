package fieldtype

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// Hash identifies everything that decides how a message is read, in JSON and in binary. It is never 0. It is stored with
// idempotency keys, so a change to it makes every command count as changed.
func Hash(m protoreflect.MessageDescriptor) uint32 { return analyze(m).hash }

func hashOf(root protoreflect.MessageDescriptor) uint32 {
	facts, seen := map[string]bool{string(root.FullName()): true}, map[protoreflect.FullName]bool{}
	note := func(parts ...any) { facts[fmt.Sprintln(parts...)] = true }
	var visit func(protoreflect.MessageDescriptor)
	visit = func(m protoreflect.MessageDescriptor) {
		if m == nil || seen[m.FullName()] {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			t, name := Of(f), f.FullName()
			note(name, f.Number(), f.JSONName(), int(f.Kind()), f.IsList(), f.HasPresence(), IsVariant(f), int(t.GetType()), t.GetRequired(), MustBeGiven(f))
			for _, member := range t.GetMembers() {
				note(name, member.GetValue(), member.GetFormerNames())
			}
			for j := 0; f.Enum() != nil && j < f.Enum().Values().Len(); j++ {
				note(name, f.Enum().Values().Get(j).Name(), f.Enum().Values().Get(j).Number())
			}
			if f.Message() != nil {
				note(name, f.Message().FullName())
			}
			visit(f.Message())
		}
	}
	visit(root)
	sum := fnv.New32a()
	for _, fact := range slices.Sorted(maps.Keys(facts)) {
		_, _ = sum.Write([]byte(fact)) // a hash never fails
	}
	return cmp.Or(sum.Sum32(), 1)
}
