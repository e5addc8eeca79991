// Package spanattr builds the attributes that the trace spans of the entity runtime have in common.
package spanattr

import (
	"errors"
	"log/slog"

	"writ/actors/entity"
	"writ/internal/util/protoref"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// The spans of this package. All are nil if tracing is off or the trace is not
// sampled, and then nothing is allocated for them.
//
// A row holds the traceparent of the decision that emitted it. Sends and the
// event's handling follow that, not each other: so a row that is sent again, by
// whatever leader, is seen in the trace of its command.

func Entity(prefix string, ref entity.Ref) []slog.Attr {
	return []slog.Attr{
		slog.String(prefix+".tenant", ref.Tenant), slog.String(prefix+".kind", ref.Kind), slog.String(prefix+".id", ref.ID),
	}
}

func Event(event *recordv1.Row) []slog.Attr {
	return append(Entity("writ.source", protoref.Entity(event.GetSource())),
		slog.String("writ.event", event.GetEvent().GetType()), slog.Uint64("writ.sequence", event.GetSequence()),
		slog.Uint64("writ.lane_sequence", event.GetLaneSequence()), slog.Uint64("writ.hops", uint64(event.GetHops())))
}

// RefusedError is a refusal for a span, without the text of a handler that failed.
func RefusedError(refusal *nodev1.Refusal) error {
	if refusal.GetKind() == nodev1.Refusal_PANICKED {
		return errors.New(refusal.GetKind().String() + ": see the lane's reason")
	}
	return errors.New(refusal.GetKind().String() + ": " + refusal.GetReason())
}
