package sink

import (
	"errors"
	"fmt"
	"time"

	"writ/actors/apps/remote"
	"writ/actors/sink/callstate"
	"writ/connectors"
	recordv1 "writ/proto/writ/record/v1"
)

// This file ends the calls of a sink with "give_up_after", which would otherwise be retried for ever or wait for an operator.

// givenUpReason is the reason in the answer to a call that was given up in doubt.
const givenUpReason = "GIVEN_UP"

// givesUp reports whether the sink, which may be nil, can give up the call for an event. A saga has its own rules.
func (k *sink) givesUp(row *recordv1.Row) bool {
	return k != nil && k.promise.GiveUpAfter > 0 && row.GetRequest() == nil
}

// hasGivenUp reports whether a call has had its last attempt, which is the first one at or after the limit. The time
// alone does not suffice, because the sink may have been paused or without a worker.
func (k *sink) hasGivenUp(call *callstate.Call, row *recordv1.Row) bool {
	return k.givesUp(row) && call.BeganAt != 0 && time.Duration(call.LastAt-call.BeganAt) >= k.promise.GiveUpAfter
}

// isBeyondLimit reports whether the call is due for its last attempt.
func (c *pendingCall) isBeyondLimit(now int64) bool {
	began := c.call.BeganAt
	return c.sink.givesUp(c.Rows[0]) && began != 0 && time.Duration(now-began) >= c.sink.promise.GiveUpAfter
}

// holdGivingUp returns a transient error while the sink gives nothing up.
func (c *pendingCall) holdGivingUp() error {
	switch err := c.demand().Obstacle(); {
	case c.sink.stored.GetPaused():
		return c.paused()
	case errors.Is(err, remote.ErrNoWorker):
		return Progress{LacksWorker: true}.addTo(c.delay(time.Second, err.Error()))
	}
	return nil
}

// giveUp returns the step that ends a call after its last attempt.
func (c *pendingCall) giveUp() Step {
	if !c.hadNoEffect() {
		return c.sink.unknown(c.draft, c.call, "its sink has given it up") // which answerUnknown replaces
	}
	if err := c.holdGivingUp(); err != nil {
		return Step{Trouble: err}
	}
	c.sink.countGivenUp(false)
	return c.answer(callstate.Expire)
}

// endUnknown returns the step that ends a call in doubt, in place of parking it.
func (k *sink) endUnknown(d draft, call *callstate.Call, row *recordv1.Row) Step {
	answer := k.cfg.answer(row, call, nil)
	if answer != nil {
		answer.Unknown, answer.Reason = true, givenUpReason
		answer.Message = "the call may have taken effect; its last error was: " + call.Reason
	}
	k.countGivenUp(true)
	return drop(d, call, Mark{row, answer})
}

func (k *sink) countGivenUp(inDoubt bool) {
	if k.cfg.CountGivenUp != nil {
		k.cfg.CountGivenUp(k.name, inDoubt)
	}
}

// checkGivingUp returns an error if a sink gives calls up, and a kind would have no handler for those in doubt.
func (s *Set) checkGivingUp(name string, connector connectors.Connector) error {
	if connector.Promise().GiveUpAfter == 0 {
		return nil
	}
	for def := range s.cfg.Registry.All() {
		if def.MissesUnknowns(name) {
			return fmt.Errorf(`with "give_up_after", a call can end although it may have taken effect: kind %s handles the sink's answers, `+
				`so give it the sink's OnUnknown (on_unknown, onUnknown) too`, def.Name())
		}
	}
	return nil
}
