package sink

import (
	"time"

	"writ/actors/sink/callstate"
	recordv1 "writ/proto/writ/record/v1"
)

// A poll is a delivery without a payload, which waits in place of an event. A relay polls while the event's call runs,
// and while that of a large event is queued. A poll that is answered with nothing asks for the event itself.
const (
	// pollType marks the event of a poll. It is not the name of a message.
	pollType = "writ:poll"
	// largeEvent is the size above which a queued event waits on disk. A smaller one waits at its sink, so that its slot
	// is not idle while it is sent again.
	largeEvent = 4 << 10
	// minPatience is how long even the largest event waits at its sink, so that a quick call needs no poll.
	minPatience = 100 * time.Millisecond
)

// Poll returns the stand-in for an event. It starts no call.
func Poll(event *recordv1.Row) *recordv1.Row {
	return &recordv1.Row{
		Source: event.GetSource(), Destination: event.GetDestination(), Epoch: event.GetEpoch(), Sequence: event.GetSequence(),
		LaneSequence: event.GetLaneSequence(), AcceptedAt: event.GetAcceptedAt(), Event: &recordv1.Payload{Type: pollType},
		Request: &recordv1.Request{Withdrawal: event.GetRequest().GetWithdrawal()},
	}
}

// IsPoll reports whether an event comes from [Poll].
func IsPoll(event *recordv1.Row) bool { return event.GetEvent().GetType() == pollType }

// WantsPoll reports whether the next delivery is a poll, after that of an event has been answered with this report.
func (p Progress) WantsPoll(event *recordv1.Row) bool {
	return p.Phase == Running || IsPoll(event) || len(event.GetEvent().GetData()) > largeEvent
}

// Patience shortens the time for which the delivery of a large event waits for a report. Only few bytes can be on their
// way to a sink, and the events behind them have no place in its queue yet.
func Patience(event *recordv1.Row, usual time.Duration) time.Duration {
	size := len(event.GetEvent().GetData())
	if size <= largeEvent {
		return usual
	}
	return min(usual, max(minPatience, usual*largeEvent/time.Duration(size)))
}

// NextForPoll is the counterpart of [Set.Next] for a poll. The step has a turn to wait for, or a report. It is empty if
// the sink needs the event itself.
func (s *Set) NextForPoll(lane Lane) Step {
	poll, t := lane.Rows[0], lane.Turn
	k := s.view().sinks[poll.GetDestination().GetKind()]
	if t == nil && k != nil {
		t = k.limiter.resume(laneOf(poll))
	}
	switch {
	case t == nil:
		return Step{}
	case t.came() || t.isOutdated(k, lane) || lane.Turn != nil && len(s.orphansOf(poll)) > 0:
		t.limiter.keep(laneOf(poll), t, keepTurnForEvent)
		return Step{}
	case lane.Turn == nil:
		return Step{Turn: t}
	}
	t.limiter.keep(laneOf(poll), t, keepTurnFor)
	return Step{Trouble: k.reportQueued(t, s.cfg.Clock().Sub(time.Unix(0, poll.GetAcceptedAt())))}
}

// isOutdated reports whether something has happened since a turn's event was last seen that may end its wait.
func (t *Turn) isOutdated(k *sink, lane Lane) bool {
	poll := lane.Rows[0]
	givenUp := func(call callstate.Call) bool { return call.GivenUp() && call.EventID == t.seen.eventID }
	switch {
	case k != t.seen.sink, poll.GetRequest().GetWithdrawal() != t.seen.withdrawal:
		return true
	case !t.seen.deadline.IsZero() && !time.Now().Before(t.seen.deadline):
		return true
	}
	return t.limiter.isStalled(k.timeout()) || anyPending(lane.Ledger, givenUp)
}
