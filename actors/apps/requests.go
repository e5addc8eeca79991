package apps

import (
	"slices"
	"strings"

	"writ/actors/apps/manifest"
	"writ/actors/apps/schema"
	"writ/base/model"
	appv1 "writ/proto/writ/app/v1"
)

const (
	adviceOnZeros = "; make a field optional if the receiver must not get it"
	adviceToForce = ", and then deploy with --force"
)

// AcceptFullRequests turns a report's findings about requests that newly include their zeros into warnings.
func AcceptFullRequests(report *schema.Report) {
	changes := report.Changes
	report.Changes = nil
	for _, change := range changes {
		if strings.HasSuffix(change.Text, adviceOnZeros+adviceToForce) {
			change.Breaks, change.Text = false, strings.TrimSuffix(change.Text, adviceToForce)
		}
		report.Add(change)
	}
}

// changedRequests reports the requests to sinks whose bodies change if the version, whose kinds the registry has, replaces
// an earlier one. A receiver may take a zero that it did not get before as an order to clear its field.
func (v *Version) changedRequests(was *Version, registry *model.Registry, history *schema.History) []schema.Change {
	full := v.Manifest.GetFullRequests()
	if full == was.Manifest.GetFullRequests() {
		return nil
	}
	changes := schema.FullRequests(registry, v.Name, func(kind string, r model.SinkRequest) bool {
		same := func(s *appv1.Sink) bool { return s.GetName() == r.Sink && s.GetRequest() == r.Type }
		isFunction := slices.Contains(v.Functions, manifest.Function{Kind: kind, Sink: r.Sink, Request: r.Type})
		return isFunction || !slices.ContainsFunc(was.Kind(kind).GetSinks(), same)
	})
	for _, to := range v.Manifest.GetEmitsTo() {
		if kind, _ := history.Kind(to); kind == nil && registry.Kind(to) == nil && slices.Contains(was.Manifest.GetEmitsTo(), to) {
			changes = append(changes, schema.Change{Subject: "app " + v.Name, Text: "if " + to + " in its emits_to is a sink, new requests to it include their zeros and empty texts"})
		}
	}
	switch {
	case len(changes) == 0:
	case full:
		for i := range changes {
			changes[i].Breaks = true
			changes[i].Text += adviceOnZeros + adviceToForce
		}
	default:
		return []schema.Change{{Subject: "app " + v.Name, Text: "its library is from before format 12, so new requests to sinks lack their zeros again"}}
	}
	return changes
}
