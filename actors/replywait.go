package actors

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/fault"
	"writ/internal/util/trace"
	recordv1 "writ/proto/writ/record/v1"
)

// Calls wait for a deferred reply in memory only. The command has taken effect by then, so a wait
// that ends without the reply is always OUTCOME_UNKNOWN, which every client retries with the same key.

const (
	// maxReplyWait bounds the wait of a call without a deadline.
	maxReplyWait = 30 * time.Second
	// A wait ends a tenth of its time, and at most replyMargin, before the call's deadline. So the
	// caller hears why, and does not take the node for dead.
	replyMargin = 250 * time.Millisecond
	// retryCrowded is the hint for a caller for whom there is no room to wait.
	retryCrowded = time.Second
)

// replyWait is a submit or a cancel that waits for a pending reply.
type replyWait struct {
	call  *call
	name  string
	due   int64
	set   uint64 // the version that the command produced
	first bool   // the call that executed the command
	timer *time.Timer
	stay  func() bool // ends the watch on the caller
}

func (w *replyWait) stop() {
	w.timer.Stop()
	w.stay()
}

func (r *replies) waited() bool { return r != nil && len(r.waits) > 0 }

// pendingReply finds the reply that is pending under a key, or that a commit in flight completes.
// Its timer is nil if there is none.
func (a *activation) pendingReply(id keyID) (r namedReply, err error) {
	if a.replies == nil || a.replies.count+len(a.replies.closing) == 0 {
		return r, nil
	}
	r.name = entity.ReplyTimer(id.commandType, id.key)
	r.timer = a.replies.closing[r.name]
	if r.timer == nil {
		r.timer, err = a.timer(r.name)
	}
	return r, err
}

// attach deals with a command whose key is pending, and reports whether it has.
func (a *activation) attach(c *call, s *submit) bool {
	switch r, err := a.pendingReply(s.id); {
	case err != nil:
		c.refuse(a.unreadTimer(err))
	case r.timer == nil:
		return false
	case !sameCommand(s, r.timer.GetReply().GetKey()):
		a.refuseForGood(c, errKeyReused())
	default:
		a.awaitReply(c, r, false)
	}
	return true
}

// deferReply proposes the commit of a client's command that has deferred its reply.
func (a *activation) deferReply(c *call, d *decision, commit *recordv1.Commit, span trace.Span) {
	if size := proto.Size(commit); size > a.rt.cfg.Limits.Record {
		a.undecided(c, tooLarge("record", "Record", size, a.rt.cfg.Limits.Record), span)
		return
	}
	p := &proposal{commit: commit, after: snapshot{commit.GetBaseVersion() + 1, d.state}, timers: d.changes}
	a.logOnCommit(p, d)
	if span != nil {
		span.Set(slog.Bool("writ.deferred", true), slog.Int("writ.rows", len(commit.GetRows())))
		p.then = append(p.then, span.End)
	}
	r := *d.deferred()
	p.then = append(p.then, func(err error) {
		if err != nil {
			c.refuse(err)
			return
		}
		a.awaitReply(c, r, true)
	})
	a.advance(p)
}

// awaitReply has a call wait. From here on it counts as a wait and not as work in progress.
func (a *activation) awaitReply(c *call, r namedReply, first bool) {
	w := &replyWait{call: c, name: r.name, due: r.timer.GetDue(), set: r.timer.GetSet(), first: first}
	if s, ok := c.work.(*submit); ok && s.noWait {
		c.refuse(a.errPending(entity.InFlight, w, "ask for its outcome").Retry(retryInFlight))
		return
	}
	limits, waits := a.rt.cfg.Limits, &a.rt.replyWaits
	if full := waits.enter(c.size, bound{"ReplyWaits", int64(limits.ReplyWaits)}, bound{"ShardBytes", limits.ShardBytes}); full != nil {
		c.refuse(a.errPending(entity.OutcomeUnknown, w, "too many calls wait for replies on node "+a.rt.cfg.Node+", so retry later with the same key").
			With("limit", limitName(full.field)).Retry(retryCrowded))
		return
	}
	c.shard.leave(c.size)
	c.shard = waits
	c.leave()
	timeout := maxReplyWait
	if !c.deadline.IsZero() {
		left := time.Until(c.deadline)
		timeout = min(timeout, left-min(left/10, replyMargin))
	}
	rt, self := a.rt, a.self
	over := func() { rt.send(self, w) }
	w.timer, w.stay = time.AfterFunc(timeout, over), context.AfterFunc(c.caller, over)
	a.replies.waits[r.name] = append(a.replies.waits[r.name], w)
}

// errPending answers a call without the reply. Only a command that is committed has begun for certain.
func (a *activation) errPending(reason entity.Reason, w *replyWait, advice string) *entity.Error {
	if w.set > a.committed.version {
		return entity.Errorf(reason, "a command with this key is being executed: %s", advice)
	}
	until := time.Unix(0, w.due).UTC().Format(time.RFC3339)
	return entity.Errorf(reason, "the command has begun, and its reply is pending until %s at the latest: %s", until, advice).With(entity.PendingUntil, until)
}

// answerWaits gives the outcome of a committed completion to those who wait for it.
func (a *activation) answerWaits(done completion) {
	waits, key, result := a.replies.waits[done.name], done.stored.GetKey(), done.stored.GetOutcome()
	delete(a.replies.waits, done.name)
	harm := fault.Point(fault.AfterReply)
	for _, w := range waits {
		w.stop()
		switch s, submits := w.call.work.(*submit); {
		case harm != nil:
			w.call.refuse(entity.Errorf(entity.OutcomeUnknown, "%v", harm))
		case !submits:
			w.call.answer(outcomeResponse(key, result), nil)
		default:
			if !w.first {
				a.rt.cfg.Metrics.Add(Attached, "", 1)
			}
			w.call.answer(forwardSubmit(submitResponse(key, result, s.tag, !w.first)), nil)
		}
	}
}

// endWait ends a wait that has taken too long, or whose caller has left.
func (a *activation) endWait(w *replyWait) {
	waits := a.replies.waits[w.name]
	at := slices.Index(waits, w)
	if at < 0 {
		return // answered already
	}
	a.replies.waits[w.name] = slices.Delete(waits, at, at+1)
	if len(waits) == 1 {
		delete(a.replies.waits, w.name)
	}
	w.stop()
	w.call.metrics = noMetrics{} // nothing has gone wrong
	w.call.refuse(a.errPending(entity.OutcomeUnknown, w, "retry with the same key to keep waiting"))
}

// dropWaits ends all waits with the activation. The calls do not go on to the next one, since on
// the way they could be refused as not executed.
func (a *activation) dropWaits() {
	if a.replies == nil {
		return
	}
	for _, waits := range a.replies.waits {
		for _, w := range waits {
			w.stop()
			w.call.refuse(entity.Errorf(entity.OutcomeUnknown, "the entity has stopped on node %s while the call waited for its reply: retry with the same key", a.rt.cfg.Node))
		}
	}
	clear(a.replies.waits)
}
