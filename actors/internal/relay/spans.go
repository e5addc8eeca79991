package relay

import (
	"errors"
	"log/slog"

	"writ/base/model"
	"writ/base/observe"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// sendSpans starts a span for each traced event of a delivery. Element i of the result is the span of
// events[i], or nil. The result is nil if no event is traced.
func (s *Sender) sendSpans(j *job, events []*recordv1.Row) []observe.Span {
	if s.cfg.Tracer == nil {
		return nil
	}
	var spans []observe.Span
	for i, event := range events {
		span := s.SendSpan(event, j.attempt, len(events))
		if span == nil {
			continue
		}
		if spans == nil {
			spans = make([]observe.Span, len(events))
		}
		spans[i] = span
	}
	return spans
}

// SendSpan starts the span for sending an event, as one of so many. It returns nil if the event is not traced.
func (s *Sender) SendSpan(event *recordv1.Row, attempt, events int) observe.Span {
	if s.cfg.Tracer == nil || event.GetTrace() == "" {
		return nil
	}
	return s.cfg.Tracer.Follow(event.GetTrace(), observe.SendSpan, append(append(observe.EntityAttrs("writ.destination",
		model.RefOf(event.GetDestination())), observe.EventAttrs(event)...),
		slog.Int("writ.attempt", attempt), slog.Int("writ.rows", events))...)
}

// endSends ends the spans of one delivery.
func endSends(spans []observe.Span, events []*recordv1.Row, answer *nodev1.DeliverResponse, err error) {
	for i, span := range spans {
		switch n := events[i].GetLaneSequence(); {
		case span == nil:
		case err != nil:
			span.End(err)
		case n <= answer.GetApplied():
			span.End(nil)
		case n == answer.GetApplied()+1 && answer.GetRefusal() != nil:
			span.End(observe.RefusedError(answer.GetRefusal()))
		default:
			span.End(errors.New("the destination did not accept the event"))
		}
	}
}
