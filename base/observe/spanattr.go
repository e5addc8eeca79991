package observe

import (
	"errors"
	"log/slog"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// This file builds the attributes that the trace spans of the entity runtime have in common.

// The runtime's spans are nil if tracing is off or the trace is not sampled, and nothing is allocated for
// them in that case.
//
// An event stores the traceparent of the span in which a handler emitted it. The spans for sending and for
// handling the event are both children of that span. An event that is sent again, even by another leader,
// therefore appears in the trace of its command.

// EntityAttrs returns the attributes that identify an entity, with names that start with prefix.
func EntityAttrs(prefix string, ref model.Ref) []slog.Attr {
	return []slog.Attr{
		slog.String(prefix+".tenant", ref.Tenant), slog.String(prefix+".kind", ref.Kind), slog.String(prefix+".id", ref.ID),
	}
}

// EventAttrs returns the attributes that identify an event.
func EventAttrs(event *recordv1.Row) []slog.Attr {
	return append(EntityAttrs("writ.source", model.RefOf(event.GetSource())),
		slog.String("writ.event", event.GetEvent().GetType()), slog.Uint64("writ.sequence", event.GetSequence()),
		slog.Uint64("writ.lane_sequence", event.GetLaneSequence()), slog.Uint64("writ.hops", uint64(event.GetHops())))
}

// RefusedError converts a destination's refusal of an event into an error for a trace span. If the handler
// has panicked, it omits the panic's text, which may be confidential.
func RefusedError(refusal *nodev1.Refusal) error {
	if refusal.GetKind() == nodev1.Refusal_PANICKED {
		return errors.New(refusal.GetKind().String() + ": see the lane's reason")
	}
	return errors.New(refusal.GetKind().String() + ": " + refusal.GetReason())
}
