package sink

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"writ/actors/entity"
	"writ/connectors"
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Step tells the activation of a sink's entity what to do next for one lane: what to commit, and then whether
// to make a call, refuse the event or retry later.
type Step struct {
	// Ledger and Marks are committed first, in one log record. If Ledger is nil, nothing is committed.
	Ledger *sinkv1.Ledger
	Marks  []Mark
	// At most one of Attempt, Refusal and Trouble is set. If none is, the lane continues with its next event.
	// Attempt is a call to make, and must not start until all of the entity's log records are committed.
	// Refusal refuses the event. Trouble is a transient error, after which the lane retries.
	Attempt *Attempt
	Refusal *nodev1.Refusal
	Trouble error
}

// Mark is an event that the sink is to mark as applied. It includes the sink's answer to the event's emitter,
// if the emitter wants one.
type Mark struct {
	Row    *recordv1.Row
	Answer *sinkv1.Answer
}

func refusal(kind nodev1.Refusal_Kind, format string, args ...any) *nodev1.Refusal {
	return &nodev1.Refusal{Kind: kind, Reason: strings.ToValidUTF8(fmt.Sprintf(format, args...), "?")}
}

// transientError returns an error that makes the lane retry after a delay.
func (k *sink) transientError(wait time.Duration, format string, args ...any) *entity.Error {
	return entity.Errorf(entity.NotExecuted, "sink %s on node %s: %s", k.name, k.cfg.Node, fmt.Sprintf(format, args...)).Retry(min(wait, maxLaneSleep))
}

// retry returns the transient error for a failed call to the sink's receiver. Operators read the error, so
// its message avoids the words "not executed" if the call may have taken effect.
func (k *sink) retry(wait time.Duration, call *sinkv1.Call) error {
	err := k.transientError(wait, "attempt %d: %s", call.GetAttempts(), call.GetReason())
	if call.GetInDoubt() {
		err.Reason = entity.OutcomeUnknown
	}
	return err
}

// Begin returns the next step for a lane, given the sink's ledger and the lane's next events (rows). There
// must be at least one event, and the lane must have no attempt in progress. Begin does not modify the
// ledger.
func (s *Set) Begin(l *sinkv1.Ledger, rows []*recordv1.Row) Step {
	v, row := s.view(), rows[0]
	if v.state == nil {
		return Step{Trouble: s.errUnsure()}
	}
	to, k := row.GetDestination(), v.sinks[row.GetDestination().GetKind()]
	d, call := edit(l), pendingOf(l, v.state, k, row)
	switch {
	case row.GetEvent() == nil:
		d.Counts.Skipped++
		d.end(call, sinkv1.Call_DROPPED)
		return Step{Ledger: d.Ledger, Marks: []Mark{{Row: row}}}
	case call.GetSettled() && (call.GetState() == sinkv1.Call_TAKEN || call.GetState() == sinkv1.Call_REFUSED):
		d.decide(call, call.GetState())
		return Step{Ledger: d.Ledger, Marks: []Mark{{row, s.cfg.answer(row, call, nil)}}}
	case k == nil:
		return Step{Refusal: refusal(nodev1.Refusal_UNKNOWN_KIND, "the sink %q is not defined on node %s", to.GetKind(), s.cfg.Node)}
	case !includes(k.tenants, to.GetTenant()):
		return Step{Refusal: refusal(nodev1.Refusal_UNDELIVERABLE, `sink %s does not serve tenant %q: add it to "tenants"`, k.name, to.GetTenant())}
	case k.stored.GetPaused():
		return Step{Trouble: k.transientError(0, `it is paused until "writ sinks resume %s"`, k.name)}
	}
	switch why := k.markInDoubt(v.state.GetRestores(), call, row); {
	case why != "":
		return k.unknown(d, call, why)
	case k.discard && (guarded(call) || call.GetInDoubt() && s.cfg.answers(row)):
		return k.unknown(d, call, "the sink discards its events")
	case k.discard:
		return k.dropAll(d, k.batch(rows), v.state.GetRestores())
	}
	if err := k.unready(); err != nil {
		return Step{Trouble: k.transientError(0, "%v", err)}
	}
	return k.begin(d, call, k.batch(rows), v.state.GetActiveFormat() >= format.CallBodies)
}

// batch returns the longest prefix of rows that can be sent together and marked as applied in one log record.
// An event that a forced recovery has salvaged always begins a new batch. Such an event is in doubt, because
// the record that emitted it may never have been committed, and markInDoubt checks only the first event of a
// batch.
func (k *sink) batch(rows []*recordv1.Row) []*recordv1.Row {
	for i, row := range rows {
		if row.GetEvent() == nil || i >= maxAnswers && k.cfg.answers(row) || i > 0 && row.GetSalvaged() != recordv1.Row_SALVAGED_UNSPECIFIED {
			return rows[:i]
		}
	}
	return rows
}

// dropAll discards a batch whose first event is known not to be in doubt. It stops at an event whose emitter
// would be told "declined" although the cluster before a restore may have made the call.
func (k *sink) dropAll(d draft, rows []*recordv1.Row, restores []*nodev1.Restore) Step {
	step := Step{Ledger: d.Ledger}
	for i, row := range rows {
		mayBeMade := func(r *nodev1.Restore) bool { return row.GetEpoch() < r.GetEpoch() || repeated(row, r) }
		if i > 0 && k.cfg.answers(row) && slices.ContainsFunc(restores, mayBeMade) {
			break
		}
		call := newCall(k.lineage, k, row)
		d.Counts.Discarded++
		d.end(call, sinkv1.Call_DROPPED)
		step.Marks = append(step.Marks, Mark{row, k.cfg.answer(row, call, nil)})
	}
	return step
}

// notYet returns the step for a call that this node cannot make yet.
func (k *sink) notYet(call *sinkv1.Call, why string) Step {
	err := k.transientError(time.Second, "%s", why)
	if call.GetInDoubt() {
		err.Reason = entity.OutcomeUnknown
	}
	return Step{Trouble: err}
}

// begin returns a step that attempts the call to the external system. If the call must wait or cannot be
// made, it returns a step that delays or parks the lane instead.
func (k *sink) begin(d draft, call *sinkv1.Call, rows []*recordv1.Row, keepBody bool) Step {
	first, err := k.eventOf(call, rows[0])
	if errors.Is(err, protoregistry.NotFound) {
		// This node does not know the event's type. Refuse it as unknown, which makes the lane wait for the
		// node's upgrade.
		return Step{Refusal: refusal(nodev1.Refusal_UNKNOWN_KIND, "node %s does not know event %s: %v", k.cfg.Node, first.Type, err)}
	} else if entity.ReasonOf(err) == entity.NotExecuted {
		return k.notYet(call, err.Error())
	} else if err != nil {
		return Step{Refusal: refusal(nodev1.Refusal_UNDELIVERABLE, "event %s cannot be written as JSON: %v", first.Type, err)}
	}
	now := k.cfg.Clock().UnixNano()
	if k.promise.KeyWindow > 0 && k.cfg.ClockUnconfirmed != nil && k.cfg.ClockUnconfirmed() {
		return k.notYet(call, "the age of a key cannot be measured until the node trusts its clock")
	}
	if k.repeatsExhausted(call) {
		return k.unknown(d, call, fmt.Sprintf("it has been sent %d times", call.GetUnknownAttempts()))
	}
	if k.promise.MaxRepeats > 0 && !d.hasRoom(call) {
		// The ledger must count how often this call is repeated, so wait until it has space for the call.
		return k.full()
	}
	first.InDoubt = call.GetInDoubt()
	a := &Attempt{sink: k, rows: rows, events: []connectors.Event{first}, call: call}
	if guarded(call) {
		left, why := k.repeatable(call, &first, now)
		if why != "" {
			return k.unknown(d, call, why)
		}
		a.expires = time.Now().Add(left)
	}
	if limit := k.promise.RetryFor; limit > 0 && time.Duration(call.GetLastAt()-call.GetFirstAt()) >= limit {
		if guarded(call) {
			return k.unknown(d, call, fmt.Sprintf("it was tried for %v", limit))
		}
		why := refusal(nodev1.Refusal_UNDELIVERABLE, "it was tried for %v: %s", limit, call.GetReason())
		// Mark the call as finished in the ledger. If an operator replays the lane, a new call then starts,
		// with the full retry period.
		d.end(call, sinkv1.Call_REFUSED)
		return Step{Ledger: d.Ledger, Refusal: why}
	}
	// Wait until the call's backoff is over, with some exceptions. Do not wait if the sink's definition has
	// changed, because the change may have fixed the failure. Do not wait if the remaining delay exceeds
	// maxRetryAfter, or if the last attempt lies in the future, because only a wrong clock can cause that.
	wrongClock := time.Duration(call.GetNotBefore()-now) > maxRetryAfter || time.Duration(call.GetLastAt()-now) > time.Minute
	if wait := time.Duration(call.GetNotBefore() - now); wait > 0 && !wrongClock && call.GetRevision() == k.stored.GetRevision() {
		return Step{Trouble: k.retry(wait, call)}
	}
	if k.promise.OpenMark {
		if !d.hasRoom(call) {
			return k.full()
		}
		// Send only one event. This connector cannot always repeat a call safely, and a crash would leave the
		// outcome of every event in the call unknown.
		a.rows = rows[:1]
	}
	if wait, reason := k.admit(a); wait > 0 {
		if call.GetInDoubt() {
			return Step{Trouble: k.retry(wait, call)}
		}
		return Step{Trouble: k.transientError(wait, "%s", reason)}
	}
	if call.GetFirstAt() == 0 || call.GetState() == sinkv1.Call_REFUSED && !guarded(call) {
		call.FirstAt = now
	}
	if keepBody {
		d.keepBody(call, &first)
	}
	call.Attempts++
	call.State, call.LastAt, call.Revision, call.Settled, call.RequestSha256 = sinkv1.Call_OPEN, now, k.stored.GetRevision(), false, nil
	if !k.promise.OpenMark {
		return Step{Attempt: a}
	}
	call.RequestSha256 = k.digest(&first)
	open := proto.CloneOf(call)
	open.InDoubt, open.Reason = true, "no reply is recorded"
	d.keep(open)
	return Step{Ledger: d.Ledger, Attempt: a}
}

const waitingForReceiver = "backing off after the receiver's last failure"

// admit returns how long the lane must wait before it may make the given attempt to call the receiver, and
// why. A wait of 0 means that the attempt may start now.
func (k *sink) admit(a *Attempt) (time.Duration, string) {
	wait, reason := k.throttle.admit(a)
	if wait <= 0 {
		wait, reason = k.breaker.admit()
	}
	if wait > 0 {
		return wait, waitingForReceiver + ": " + reason
	}
	return k.limiter.admit(a)
}

func (k *sink) repeatsExhausted(call *sinkv1.Call) bool {
	return k.promise.MaxRepeats > 0 && int(call.GetUnknownAttempts()) > k.promise.MaxRepeats
}

// repeatable returns how much longer it is safe to repeat a call whose outcome is unknown, or else the reason
// why that is not safe. It is safe for as long as the receiver remembers the call's idempotency key. A tenth
// of that period is held back as a margin for clock skew and network delay.
func (k *sink) repeatable(call *sinkv1.Call, e *connectors.Event, now int64) (left time.Duration, whyNot string) {
	window := k.promise.KeyWindow
	margin := window / 10
	left = window - margin - time.Duration(now-call.GetFirstAt())
	switch {
	case !bytes.Equal(call.GetRequestSha256(), k.digest(e)):
		return 0, "the request or the sink's settings have changed since"
	case window == 0:
		return 0, "the receiver would not recognise a repetition"
	case left <= 0:
		return 0, fmt.Sprintf("the receiver forgets its key after %v", window)
	case time.Duration(call.GetLastAt()-now) > margin:
		return 0, "a clock is wrong, so the age of its key is not known"
	}
	return left, ""
}

// full returns a step that makes the lane wait, because the sink's ledger already holds the maximum number of
// calls that are open or have an unknown outcome.
func (k *sink) full() Step {
	return Step{Trouble: k.transientError(0, "this key has reached its limit of %d open or unknown calls", maxPending)}
}

// unknown returns a step that records a call as UNKNOWN and parks its lane until an operator settles the
// call. It is for a call that may have taken effect and cannot safely be repeated. The last argument explains
// why it cannot be repeated.
func (k *sink) unknown(d draft, call *sinkv1.Call, why string) Step {
	call.State, call.Settled = sinkv1.Call_UNKNOWN, false
	if !d.keep(call) {
		// The ledger is full, which can happen after a restore. Wait for space instead of parking the lane,
		// because an operator can settle only a call that is in the ledger.
		return k.full()
	}
	return Step{Ledger: d.Ledger, Refusal: refusal(nodev1.Refusal_UNKNOWN_EFFECT,
		`event %s may have taken effect (%s), and %s: ask the receiver, then run "writ sinks settle %s"`, call.GetEventId(), call.GetReason(), why, k.name)}
}
