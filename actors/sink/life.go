package sink

import (
	"errors"
	"net/http"
	"time"

	"writ/actors/apps/remote"
	"writ/base/model"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// stage is a state in the life of a call. docs/internals/lanes.md draws the state machine, and a test compares that
// diagram with the code. [Set.Next] makes the transitions between attempts, [Attempt.End] those that follow from an
// attempt, and [Set.Decide] those of operators.
type stage string

const (
	// waiting means that the call has certainly had no effect. Only such a call can expire or be declined by Writ.
	waiting stage = "Waiting"
	// sending means that an attempt holds a slot. The ledger stores such a call as inDoubt, which is what a crash
	// leaves of it.
	sending stage = "Sending"
	// inDoubt means that the call may have taken effect. It is repeated while that is safe.
	inDoubt stage = "InDoubt"
	// unknown means that the call is in doubt and parked.
	unknown stage = "Unknown"
	// settled means that an operator has stated the outcome, and the emitter has not been answered yet.
	settled stage = "Settled"
)

// stageOf returns the stage of a call that has no attempt in progress.
func stageOf(call *sinkv1.Call, row *recordv1.Row, restores []*nodev1.Restore) stage {
	switch {
	case hasVerdict(call):
		return settled
	case call.GetState() == sinkv1.Call_UNKNOWN:
		return unknown
	case call.GetInDoubt() || madeBeforeRestore(restores, call, row):
		return inDoubt
	}
	return waiting
}

// hasVerdict reports whether an operator has stated an outcome that ends the call.
func hasVerdict(call *sinkv1.Call) bool {
	return call.GetSettled() && (call.GetState() == sinkv1.Call_TAKEN || call.GetState() == sinkv1.Call_REFUSED)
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
	if k != nil && (len(step.Marks) > 0 || c.call.GetGivenUp()) {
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
	call  *sinkv1.Call
	// resumed is set if Turn was kept for this delivery, and keepsTurn if it is to be kept for the next one.
	resumed, keepsTurn bool
	// direct is set for a direct attempt, which has no ledger that could take it back.
	direct bool
}

func (c *pendingCall) stage() stage { return stageOf(c.call, c.Rows[0], c.state.GetRestores()) }

func (c *pendingCall) next() (step Step) {
	if row := c.Rows[0]; row.GetEvent() == nil {
		c.draft.Counts.Skipped++
		c.draft.end(c.call, sinkv1.Call_DROPPED)
		return Step{Ledger: c.draft.Ledger, Marks: []Mark{{Row: row}}}
	}
	if late := c.set.overdue.reply(c.Rows[0], c.call); late != nil && c.stage() != settled && c.sink != nil {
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
	switch c.stage() {
	case waiting:
		step = c.fromWaiting()
	case sending, inDoubt, unknown: // a replay checks again whether a parked call can be repeated
		step = c.fromDoubt()
	case settled:
		step = c.answer(c.call.GetState())
	}
	return step
}

// takeLate returns the step that ends a call with the reply to an overdue attempt.
func (c *pendingCall) takeLate(r connectors.Result) Step {
	// Either the reply is a success, or no other attempt may have taken effect.
	c.call.InDoubt, c.call.Settled = false, false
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
	case c.call.GetGivenUp():
		c.call.Settled = true
		return c.answer(sinkv1.Call_REFUSED)
	case c.call.GetDeadline() == 0:
		return c.try()
	case c.cfg.clockUnconfirmed():
		return Step{Trouble: c.delay(time.Second, "its deadline cannot be checked until the node trusts its clock")}
	case c.cfg.timeLeft(c.call) <= 0:
		c.call.Expired, c.call.Settled = true, false
		if err := c.demand().Obstacle(); errors.Is(err, remote.ErrNoWorker) {
			c.call.Reason = err.Error()
		}
		if c.cfg.CountExpired != nil {
			c.cfg.CountExpired(c.Rows[0].GetDestination().GetKind())
		}
		return c.answer(sinkv1.Call_REFUSED)
	}
	step := c.try()
	if step.Refusal != nil { // a parked lane would not notice its deadline
		step = Step{Trouble: c.delay(0, step.Refusal.GetReason())}
	}
	return c.cfg.wakeAtDeadline(step, c.call)
}

// fromDoubt returns the step for a call that may have taken effect. Its deadline does not apply.
func (c *pendingCall) fromDoubt() Step {
	if !c.call.GetGivenUp() || c.sink == nil {
		return c.try()
	}
	// Let the verdict cover the restores so far. Only a verdict clears GivenUp, so the call is not sent before one.
	if restores := c.state.GetRestores(); madeBeforeRestore(restores, c.call, c.Rows[0]) {
		c.call.Restored, c.call.Reason = restores[len(restores)-1].GetEpoch(), restoredReason
	}
	return c.sink.unknown(c.draft, c.call, "an operator has given it up")
}

// answer ends the call without a reply from the receiver, and tells the emitter.
func (c *pendingCall) answer(outcome sinkv1.Call_State) Step {
	var reply *connectors.Answer
	if body := c.call.GetReply(); len(body) > 0 {
		reply = &connectors.Answer{Body: body}
		if outcome == sinkv1.Call_TAKEN {
			reply.Status = http.StatusOK
		}
	}
	lastError := c.call.GetReason()
	c.draft.decide(c.call, outcome)
	answer := c.cfg.answer(c.Rows[0], c.call, reply)
	if answer.GetExpired() {
		answer.Message = lastError
	}
	return Step{Ledger: c.draft.Ledger, Marks: []Mark{{c.Rows[0], answer}}}
}

func (c *Config) clockUnconfirmed() bool { return c.ClockUnconfirmed != nil && c.ClockUnconfirmed() }

// timeLeft returns the time until the deadline of a call that has one.
func (c *Config) timeLeft(call *sinkv1.Call) time.Duration {
	return time.Unix(0, call.GetDeadline()).Sub(c.Clock())
}

// wakeAtDeadline shortens the pause that a step imposes on a call with a deadline.
func (c *Config) wakeAtDeadline(step Step, call *sinkv1.Call) Step {
	if err, ok := errors.AsType[*model.Error](step.Trouble); ok {
		step.Trouble = dueIn(err, c.timeLeft(call))
	}
	return step
}
