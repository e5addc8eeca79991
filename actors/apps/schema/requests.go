package schema

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/fieldtype"
	"writ/base/model"
)

// FullRequests describes, for each request that a program's kinds declare for a sink, what a full request has that other
// events lack. It leaves out the requests for which unaffected returns true.
func FullRequests(registry *model.Registry, program string, unaffected func(kind string, r model.SinkRequest) bool) []Change {
	var report Report
	for kind, def := range kindsOf(registry, program) {
		for r := range def.SinkReplies {
			t, err := registry.Types(kind).FindMessageByName(protoreflect.FullName(r.Type))
			if err != nil || r.Type == "writ.sink.v1.Request" || unaffected(kind, r) {
				continue
			}
			zeros, decimals := map[string]bool{}, map[string]bool{}
			collectFields(t.Descriptor(), "", zeros, decimals, map[protoreflect.FullName]bool{})
			var parts []string
			if len(zeros) > 0 {
				parts = append(parts, "include "+strings.Join(slices.Sorted(maps.Keys(zeros)), ", ")+" even if zero, false or empty")
			}
			if len(decimals) > 0 {
				parts = append(parts, "have no exponent in "+strings.Join(slices.Sorted(maps.Keys(decimals)), ", "))
			}
			if len(parts) > 0 {
				report.Add(Change{Subject: "sink " + r.Sink, Text: fmt.Sprintf("new requests %s %s", r.Type, strings.Join(parts, ", and "))})
			}
		}
	}
	return report.Changes
}

// CompiledRequests describes how full requests change what the compiled kinds send to the given sinks. Their handlers can
// also emit messages that they do not declare, of which only the possibility can be named.
func CompiledRequests(registry *model.Registry, sinks []string) []Change {
	changes := FullRequests(registry, Compiled, func(string, model.SinkRequest) bool { return false })
	if len(kindsOf(registry, Compiled)) == 0 {
		return changes
	}
	for _, sink := range sinks {
		changes = append(changes, Change{Subject: "sink " + sink, Text: "if a compiled kind emits undeclared events to it, new ones include their zeros and empty texts"})
	}
	return changes
}

// collectFields notes the paths of the fields that have a zero, and of the decimals. It visits each message once.
func collectFields(m protoreflect.MessageDescriptor, prefix string, zeros, decimals map[string]bool, seen map[protoreflect.FullName]bool) {
	if m == nil || seen[m.FullName()] || m.FullName().Parent() == "google.protobuf" {
		return
	}
	seen[m.FullName()] = true
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if fieldtype.HasZero(f) {
			zeros[prefix+f.TextName()] = true
		}
		if fieldtype.Of(f).IsDecimal() {
			decimals[prefix+f.TextName()] = true
		}
		collectFields(fieldtype.Element(f).Message(), prefix+f.TextName()+".", zeros, decimals, seen)
	}
}
