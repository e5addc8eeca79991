package manifest

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	appv1 "writ/proto/writ/app/v1"
	schemav1 "writ/proto/writ/schema/v1"
)

// sortDeclarations puts the lists of a manifest into an order that does not depend on the app's source code.
// Commands, events, queries and indexes are sorted already.
func sortDeclarations(m *appv1.Manifest) {
	m.EmitsTo = slices.Sorted(slices.Values(m.GetEmitsTo()))
	slices.SortFunc(m.GetKinds(), func(a, b *appv1.Kind) int { return cmp.Compare(a.GetName(), b.GetName()) })
	for _, kind := range m.GetKinds() {
		slices.SortFunc(kind.GetJournals(), func(a, b *appv1.Journal) int { return cmp.Compare(a.GetName(), b.GetName()) })
		slices.SortFunc(kind.GetSinks(), func(a, b *appv1.Sink) int {
			return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetRequest(), b.GetRequest()))
		})
		slices.SortFunc(kind.GetSchedules(), func(a, b *appv1.Schedule) int {
			return cmp.Or(cmp.Compare(a.GetName(), b.GetName()), cmp.Compare(a.GetId(), b.GetId()), slices.Compare(a.GetTenants(), b.GetTenants()))
		})
	}
}

// canonicalize removes every order from a stored manifest that has no meaning. It keeps the order of a command's
// former names, of the routes for one type of record, and of a message's fields, which is their order in JSON.
func canonicalize(m *appv1.Manifest) {
	sortDeclarations(m)
	for _, kind := range m.GetKinds() {
		slices.Sort(kind.GetEvents())
		sortBy(kind.GetCommands(), (*appv1.Command).GetMessage)
		sortBy(kind.GetQueries(), (*appv1.Query).GetMessage)
		sortBy(kind.GetIndexes(), (*appv1.Index).GetName)
		sortBy(kind.GetRequests(), func(r *appv1.Request) string { return r.GetKind() + " " + r.GetCommand() })
		for _, s := range kind.GetSchedules() {
			slices.Sort(s.GetTenants())
		}
		for _, s := range kind.GetSinks() {
			s.Settings = canonicalJSON(s.GetSettings())
		}
		for _, c := range kind.GetCommands() {
			c.Sources = slices.Sorted(slices.Values(c.GetSources()))
			c.RequestedBy = slices.Sorted(slices.Values(c.GetRequestedBy()))
			sortBy(c.GetSaga().GetSteps(), (*appv1.Step).GetName)
			sortBy(c.GetRoutes(), func(r *appv1.Route) string { return r.GetSource() + " " + r.GetType() })
			for _, r := range c.GetRoutes() {
				r.Settings, r.Route = canonicalJSON(r.GetSettings()), canonicalJSON(r.GetRoute())
			}
		}
	}
	editFiles(m, func(file *descriptorpb.FileDescriptorProto) {
		sortTypes(file.GetMessageType(), file.GetEnumType())
		if len(file.GetPublicDependency()) == 0 { // it refers to positions
			slices.Sort(file.GetDependency())
		}
	}, func(message *descriptorpb.DescriptorProto) {
		sortTypes(message.GetNestedType(), message.GetEnumType())
		for _, f := range message.GetField() {
			declared, _ := proto.GetExtension(f.GetOptions(), schemav1.E_Field).(*schemav1.Field)
			sortBy(declared.GetMembers(), (*schemav1.Member).GetValue)
			for _, member := range declared.GetMembers() {
				slices.Sort(member.GetFormerNames())
			}
		}
	})
}

func sortTypes(messages []*descriptorpb.DescriptorProto, enums []*descriptorpb.EnumDescriptorProto) {
	sortBy(messages, (*descriptorpb.DescriptorProto).GetName)
	sortBy(enums, (*descriptorpb.EnumDescriptorProto).GetName)
	for _, e := range enums {
		sortBy(e.GetValue(), func(v *descriptorpb.EnumValueDescriptorProto) uint32 { return uint32(v.GetNumber()) }) // zero stays first
	}
}

func sortBy[E any, K cmp.Ordered](list []E, key func(E) K) {
	slices.SortStableFunc(list, func(a, b E) int { return cmp.Compare(key(a), key(b)) })
}

// canonicalJSON sorts the keys of valid settings, and removes their white space.
func canonicalJSON(text string) string {
	var settings map[string]any
	d := json.NewDecoder(strings.NewReader(text))
	d.UseNumber()
	if d.Decode(&settings) != nil {
		return text
	}
	if len(settings) == 0 {
		return ""
	}
	sorted, _ := json.Marshal(settings) // it was decoded from JSON
	return string(sorted)
}
