package problem

import (
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// Pauses returns a problem for each destination, sink and source that is paused.
func Pauses(state *nodev1.MetaState) (list []*writv1.Problem) {
	for _, p := range state.GetPaused() {
		if p.GetKind() == "*" {
			list = append(list, New(RestorePaused, nil, `all events are paused after a restore: read its report, then run "writ cluster resume"`))
			continue
		}
		s := &writv1.Subject{Lane: p.GetKind(), Id: p.GetId(), Tenant: p.GetTenant()}
		list = append(list, New(DestinationPaused, s, "events to %s are paused: %s", Destination(s), p.GetReason()))
	}
	for name, sink := range state.GetSinks() {
		if sink.GetPaused() {
			list = append(list, New(SinkPaused, &writv1.Subject{Sink: name}, "the events of sink %s wait until it is resumed", name))
		}
	}
	for name, source := range state.GetSources() {
		if source.GetPaused() {
			list = append(list, New(SourcePaused, &writv1.Subject{Source: name}, "source %s submits no commands until it is resumed", name))
		}
	}
	return list
}
