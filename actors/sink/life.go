package sink

import (
	"errors"
	"net/http"
	"time"

	"writ/actors/apps/remote"
	"writ/actors/sink/callstate"
	"writ/base/model"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// This file chooses a call's next event in the state machine of package callstate. [Set.Next] makes the transitions
// between attempts, [Attempt.End] those that follow from an attempt, and [Set.Decide] those of operators.

// hadNoEffect reports whether a call without an attempt in progress has certainly had no effect, not even in the
// cluster before a restore.
func hadNoEffect(call *callstate.Call, row *recordv1.Row, restores []*nodev1.Restore) bool {
	return !call.MayHaveEffect() && !madeBeforeRestore(restores, call, row)
}

// Lane is what [Set.Next] needs to know of a lane.
type Lane struct {
	Ledger *sinkv1.Ledger
	// Rows holds the lane's next events, and at least one.
	Rows []*recordv1.Row
	// Turn is the turn for which the previous step has made the lane wait, or nil. Next takes it over.
	Turn *Turn
	// Held is set while the shard starts no calls, because it is being handed over or stopped.
	Held bool
}

// Next returns the next step for a lane that has no attempt in progress. It does not modify the ledger.
func (s *Set) Next(lane Lane) (step Step) {
	c := &pendingCall{Lane: lane, set: s, cfg: &s.cfg}
	defer func() {
		switch {
		case c.keepsTurn:
			c.Turn.limiter.keep(laneOf(c.Rows[0]), c.Turn, keepTurnFor)
		case step.Attempt == nil && step.Turn != c.Turn:
			c.Turn.Release()
		}
	}()
	v, row := s.view(), lane.Rows[0]
	if v.state == nil {
		return Step{Trouble: s.errUnsure()}
	}
	k := v.sinks[row.GetDestination().GetKind()]
	c.state, c.sink = v.state, k
	c.draft, c.call = edit(lane.Ledger), pendingOf(lane.Ledger, v.state, k, row)
	if c.Turn == nil && k != nil && k.limiter != nil {
		c.Turn = k.limiter.resume(laneOf(row))
		c.resumed = c.Turn != nil
	}
	if c.Turn != nil && k != nil && (c.Turn.demand == nil) != (k.runner == nil) { // the sink has got another connector
		c.Turn.Release()
		c.Turn, c.resumed = nil, false
	}
	step = c.next()
	if step.Refusal.GetKind() == nodev1.Refusal_UNKNOWN_EFFECT && k.givesUp(row) {
		if err := c.holdGivingUp(); err != nil {
			return Step{Trouble: err}
		}
	}
	step = c.cfg.answerUnknown(step, k, c.call, row)
	if len(step.Marks) > 0 {
		s.overdue.ended(row, c.call)
	}
	if k != nil && (len(step.Marks) > 0 || c.call.GivenUp()) {
		k.health.ended(laneOf(row))
	}
	return step
}

// pendingCall is the call for a lane's first event, while its next step is chosen.
type pendingCall struct {
	Lane
	set   *Set
	cfg   *Config
	state *nodev1.MetaState
	sink  *sink // nil if it is not defined
	draft draft
	call  *callstate.Call
	// resumed is set if Turn was kept for this delivery, and keepsTurn if it is to be kept for the next one.
	resumed, keepsTurn bool
	// direct is set for a direct attempt, which has no ledger that could take it back.
	direct bool
}

func (c *pendingCall) hadNoEffect() bool {
	return hadNoEffect(c.call, c.Rows[0], c.state.GetRestores())
}

func (c *pendingCall) next() Step {
	if row := c.Rows[0]; row.GetEvent() == nil {
		c.draft.Counts.Skipped++
		c.call.Move(callstate.Drop)
		c.draft.end(c.call)
		return Step{Ledger: c.draft.Ledger, Marks: []Mark{{Row: row}}}
	}
	if late := c.set.overdue.reply(c.Rows[0], c.call); late != nil && !c.call.HasVerdict() && c.sink != nil {
		return c.takeLate(*late)
	}
	if step, tries := c.takeOver(); tries {
		return step
	}
	if step, ends := c.withdraw(); ends {
		return step
	}
	if step, decided := c.continueDirect(); decided {
		return step
	}
	switch {
	case c.call.HasVerdict():
		return c.answer(callstate.Obey)
	case c.hadNoEffect():
		return c.fromWaiting()
	}
	return c.fromDoubt() // a replay checks again whether a parked call can be repeated
}

// takeLate returns the step that ends a call with the reply to an overdue attempt.
func (c *pendingCall) takeLate(r connectors.Result) Step {
	// Either the reply is a success, or no other attempt may have taken effect.
	c.call.Move(callstate.TakeLateReply)
	a := &Attempt{sink: c.sink, rows: c.Rows[:1], call: c.call, results: []connectors.Result{r}}
	step := a.end(c.Ledger)
	if len(step.Marks) == 0 { // the emitter takes no rejections, so its lane treats this one like any other
		c.set.overdue.with(c.Rows[0], func(_ callName, o *overdueCall) { c.set.overdue.dropReply(o) })
	}
	return step
}

// fromWaiting returns the step for a call that has certainly had no effect.
func (c *pendingCall) fromWaiting() Step {
	switch {
	case c.call.GivenUp():
		return c.answer(callstate.Obey)
	case c.call.Deadline == 0:
		return c.try()
	case c.cfg.clockUnconfirmed():
		return Step{Trouble: c.delay(time.Second, "its deadline cannot be checked until the node trusts its clock")}
	case c.cfg.timeLeft(c.call) <= 0:
		if err := c.demand().Obstacle(); errors.Is(err, remote.ErrNoWorker) {
			c.call.Reason = err.Error()
		}
		if c.cfg.CountExpired != nil {
			c.cfg.CountExpired(c.Rows[0].GetDestination().GetKind())
		}
		return c.answer(callstate.Expire)
	}
	step := c.try()
	if step.Refusal != nil { // a parked lane would not notice its deadline
		step = Step{Trouble: c.delay(0, step.Refusal.GetReason())}
	}
	return c.cfg.wakeAtDeadline(step, c.call)
}

// fromDoubt returns the step for a call that may have taken effect. Its deadline does not apply.
func (c *pendingCall) fromDoubt() Step {
	if !c.call.GivenUp() || c.sink == nil {
		return c.try()
	}
	// Let the verdict cover the restores so far. Only a verdict clears GivenUp, so the call is not sent before one.
	if restores := c.state.GetRestores(); madeBeforeRestore(restores, c.call, c.Rows[0]) {
		c.call.Restored, c.call.Reason = restores[len(restores)-1].GetEpoch(), restoredReason
	}
	return c.sink.unknown(c.draft, c.call, "an operator has given it up")
}

// answer ends the call without a reply from the receiver, and tells the emitter.
func (c *pendingCall) answer(how callstate.Event) Step {
	c.call.Move(how)
	var reply *connectors.Answer
	if body := c.call.Reply; len(body) > 0 {
		reply = &connectors.Answer{Body: body}
		if c.call.IsTaken() {
			reply.Status = http.StatusOK
		}
	}
	lastError := c.call.Reason
	c.draft.conclude(c.call)
	answer := c.cfg.answer(c.Rows[0], c.call, reply)
	if answer.GetExpired() {
		answer.Message = lastError
	}
	return Step{Ledger: c.draft.Ledger, Marks: []Mark{{c.Rows[0], answer}}}
}

func (c *Config) clockUnconfirmed() bool { return c.ClockUnconfirmed != nil && c.ClockUnconfirmed() }

// timeLeft returns the time until the deadline of a call that has one.
func (c *Config) timeLeft(call *callstate.Call) time.Duration {
	return time.Unix(0, call.Deadline).Sub(c.Clock())
}

// wakeAtDeadline shortens the pause that a step imposes on a call with a deadline.
func (c *Config) wakeAtDeadline(step Step, call *callstate.Call) Step {
	if err, ok := errors.AsType[*model.Error](step.Trouble); ok {
		step.Trouble = dueIn(err, c.timeLeft(call))
	}
	return step
}
