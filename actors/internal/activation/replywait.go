package activation

import (
	"context"
	"slices"
	"time"

	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/base/fault"
	"writ/base/fault/boundary"
	"writ/base/model"
)

// The calls that wait for a deferred reply are tracked only in memory. Their commands have already taken
// effect, so a wait that ends without the reply is always answered with OUTCOME_UNKNOWN, and the client
// retries with the same key.

const (
	// maxReplyWait limits how long a call waits for a reply, even if its deadline is later or it has none.
	maxReplyWait = 30 * time.Second
	// replyMargin is how long before a call's deadline the call stops waiting for a deferred reply. Stopping
	// early lets the caller learn that the reply is pending, instead of timing out and suspecting that the
	// node has failed. The margin is capped at a tenth of the call's remaining time.
	replyMargin = 250 * time.Millisecond
	// retryCrowded is the retry delay suggested to a caller when too many calls are already waiting.
	retryCrowded = time.Second
)

// replyWait is a call that waits for a pending reply. The call is a command or the cancellation of one.
type replyWait struct {
	call      *admission.Call
	name      string
	due       int64
	set       uint64 // the version that the command produced
	first     bool   // set if this call executed the command
	timer     *time.Timer
	stopWatch func() bool // stops watching the caller's context
}

func (w *replyWait) stop() {
	w.timer.Stop()
	w.stopWatch()
}

func (rs *replies) waited() bool { return len(rs.waits) > 0 }

// find returns the pending reply for an idempotency key. A reply counts as pending until the commit that
// completes it has succeeded. If there is no such reply, the result's timer is nil.
func (rs *replies) find(id keyID) (r namedReply, err error) {
	if rs.count+len(rs.closing) == 0 {
		return r, nil
	}
	r.name = model.ReplyTimer(id.commandType, id.key)
	r.timer = rs.closing[r.name]
	if r.timer == nil {
		r.timer, err = rs.a.timers.get(r.name)
	}
	return r, err
}

// attach checks whether a command's key already has a pending deferred reply, and returns false if it has
// none. Otherwise it makes the call wait for that reply, or refuses the call if its payload differs from the
// original's or the store cannot be read.
func (rs *replies) attach(c *admission.Call, s *submit) bool {
	switch r, err := rs.find(s.id); {
	case err != nil:
		c.Refuse(rs.a.timers.errUnread(err))
	case r.timer == nil:
		return false
	case !sameCommand(s, r.timer.GetReply().GetKey()):
		rs.a.refuseFinally(c, s.errOtherPayload(nil))
	default:
		rs.await(c, r, false)
	}
	return true
}

// await suspends a call until the given deferred reply is completed. While it waits, the call counts against
// Limits.ReplyWaits instead of the limits on calls in progress. The argument "first" is true for the call that
// executed the command, and false for a retry or a cancellation.
func (rs *replies) await(c *admission.Call, r namedReply, first bool) {
	a := rs.a
	w := &replyWait{call: c, name: r.name, due: r.timer.GetDue(), set: r.timer.GetSet(), first: first}
	if s, ok := c.Work.(*submit); ok && s.noWait {
		c.Refuse(rs.errPending(model.InFlight, w, "ask for its outcome").Retry(retryInFlight))
		return
	}
	limits := &a.cfg.Limits
	if full := c.EnterWait(&a.node.replyWaits, admission.Bound{Field: "ReplyWaits", Max: int64(limits.ReplyWaits)},
		limits); full != nil {
		c.Refuse(rs.errPending(model.OutcomeUnknown, w,
			"too many calls wait for replies on node "+a.cfg.Node+", so retry later with the same key").
			With("limit", config.LimitName(full.Field)).Retry(retryCrowded))
		return
	}
	timeout := maxReplyWait
	if !c.Deadline.IsZero() {
		left := time.Until(c.Deadline)
		timeout = min(timeout, left-min(left/10, replyMargin))
	}
	system, self := a.node.system, a.self
	over := func() { system.Send(self, w) }
	w.timer, w.stopWatch = time.AfterFunc(timeout, over), context.AfterFunc(c.Caller, over)
	if rs.waits == nil {
		rs.waits = map[string][]*replyWait{}
	}
	rs.waits[r.name] = append(rs.waits[r.name], w)
}

// errPending returns the error for a call that stops waiting before its deferred reply is ready. If the
// command's record is committed, the error says that the command has begun and gives the reply's deadline.
// Otherwise it says only that the command is being executed.
func (rs *replies) errPending(reason model.Reason, w *replyWait, advice string) *model.Error {
	if w.set > rs.a.committed.version {
		return model.Errorf(reason, "a command with this key is being executed: %s", advice)
	}
	until := time.Unix(0, w.due).UTC().Format(time.RFC3339)
	return model.Errorf(reason, "the command has begun, and its reply is pending until %s at the latest: %s", until,
		advice).With(model.PendingUntil, until)
}

// answerWaits answers the calls that wait for a deferred reply, once its outcome has been committed.
func (rs *replies) answerWaits(done completion) {
	waits, key, result := rs.waits[done.name], done.stored.GetKey(), done.stored.GetOutcome()
	delete(rs.waits, done.name)
	injected := fault.Point(fault.AfterReply)
	for _, w := range waits {
		w.stop()
		switch s, submits := w.call.Work.(*submit); {
		case injected != nil:
			w.call.Refuse(model.Errorf(model.OutcomeUnknown, "%v", injected))
		case !submits:
			w.call.Answer(outcomeResponse(key, result), nil)
		case w.first:
			w.call.Answer(submitResponse(key, result, s.tag, false), nil)
		default:
			rs.a.cfg.Metrics.Add(config.Attached, "", 1)
			boundary.Count(boundary.Replayed, 1)
			w.call.Answer(s.replayed(key, result), nil)
		}
	}
}

// endWait ends a wait that has taken too long, or whose caller has left.
func (rs *replies) endWait(w *replyWait) {
	waits := rs.waits[w.name]
	at := slices.Index(waits, w)
	if at < 0 {
		return // answered already
	}
	rs.waits[w.name] = slices.Delete(waits, at, at+1)
	if len(waits) == 1 {
		delete(rs.waits, w.name)
	}
	w.stop()
	// Turn off the call's metrics, so that the end of its wait is not counted as a refusal.
	w.call.Metrics = config.NoMetrics{}
	w.call.Refuse(rs.errPending(model.OutcomeUnknown, w, "retry with the same key to keep waiting"))
}

// dropWaits answers all calls that wait for a deferred reply with OUTCOME_UNKNOWN, because the activation is
// stopping. It does not hand the calls over to the entity's next activation: a handover can fail with
// NOT_EXECUTED, which would be wrong for commands that have already taken effect.
func (rs *replies) dropWaits() {
	for _, waits := range rs.waits {
		for _, w := range waits {
			w.stop()
			w.call.Refuse(model.Errorf(model.OutcomeUnknown,
				"the entity has stopped on node %s while the call waited for its reply: retry with the same key", rs.a.cfg.Node))
		}
	}
	clear(rs.waits)
}
