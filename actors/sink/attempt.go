package sink

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"time"

	"writ/connectors"
	"writ/internal/fault"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// defaultTimeout is for a connector that names none.
const defaultTimeout = 30 * time.Second

// Attempt is one try at the next events of a lane: Send, then End.
type Attempt struct {
	sink   *sink
	rows   []*recordv1.Row
	events []connectors.Event
	// call is that of the first row. Its InDoubt tells of earlier attempts only.
	call *sinkv1.Call
	// expires is when a repetition stops being safe; zero for never.
	expires time.Time
	// notBefore is its start after the receiver has asked for a lower rate; zero otherwise.
	notBefore time.Time
	results   []connectors.Result
}

func (a *Attempt) tenant() string { return a.rows[0].GetDestination().GetTenant() }

// Send makes the call. It blocks until the receiver has answered, its time is over or ctx
// has ended.
func (a *Attempt) Send(ctx context.Context) {
	k := a.sink
	if !a.expires.IsZero() {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, a.expires)
		defer cancel()
	}
	release, err := k.limiter.acquire(ctx, a)
	defer release()
	if reason, overtaken := k.throttle.overtaken(a); overtaken {
		err = fmt.Errorf("%s: %s", waitingForReceiver, reason)
	}
	if err != nil { // nothing was sent, so there is nothing to count
		a.results = []connectors.Result{connectors.Trouble.Because("%s", k.printable(err.Error()))}
		return
	}
	a.results = a.send(ctx)
	for i := range a.results {
		r := &a.results[i]
		r.Reason = k.printable(r.Reason)
		k.breaker.note(*r)
		k.throttle.note(a.tenant(), *r)
		if r.Outcome.Done() || ctx.Err() == nil { // a change of leader is not the receiver's failure
			k.health.called(*r)
		}
		k.cfg.Count(k.name, r.Outcome, i == 0 && a.call.GetInDoubt())
	}
}

func (a *Attempt) send(ctx context.Context) (results []connectors.Result) {
	k := a.sink
	one := func(o connectors.Outcome, reason any) []connectors.Result {
		return []connectors.Result{o.Because("%v", reason)}
	}
	if !k.inUse.TryRLock() {
		return one(connectors.Trouble, "the sink has just changed")
	}
	defer k.inUse.RUnlock()
	for _, row := range a.rows[1:] {
		e, err := k.event(row)
		if err != nil {
			break // Begin refuses it when it is the first
		}
		a.events = append(a.events, e)
	}
	if err := cmp.Or(fault.Point(fault.BeforeCall), ctx.Err()); err != nil {
		return one(connectors.Trouble, err)
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(k.promise.Timeout, defaultTimeout))
	defer cancel()
	defer func() { // otherwise the event would crash each leader of its shard in turn
		if p := recover(); p != nil {
			results = []connectors.Result{connectors.Unknown.Because("the connector panicked: %v", p)}
		}
	}()
	results = k.out.Send(ctx, a.events)
	if err := fault.Point(fault.AfterCall); err != nil {
		return one(connectors.Unknown, err)
	}
	if len(results) == 0 || len(results) > len(a.events) {
		return one(connectors.Unknown, "the connector's results do not match the events")
	}
	return results
}

// End decides what follows from the receiver's answers. The ledger is the entity's as it is
// now: other lanes have gone on meanwhile.
func (a *Attempt) End(l *sinkv1.Ledger) Step {
	k, d := a.sink, edit(l)
	step := Step{Ledger: d.Ledger}
	for i, r := range a.results {
		row, call := a.rows[i], a.call
		if i > 0 {
			call = newCall(k.lineage, k, row)
			call.State, call.Attempts, call.Revision = sinkv1.Call_OPEN, 1, k.stored.GetRevision()
			call.FirstAt, call.LastAt = a.call.GetLastAt(), a.call.GetLastAt()
		}
		call.Reason, call.Status, call.Replayed = r.Reason, 0, r.Outcome == connectors.Replayed
		if r.Answer != nil {
			call.Status, call.Replayed = uint32(r.Answer.Status), call.GetReplayed() || r.Answer.Replayed
		}
		switch {
		case r.Outcome.Done():
			d.decide(call, sinkv1.Call_TAKEN)
		case r.Outcome == connectors.Unknown && r.Park && k.promise.OpenMark:
			call.InDoubt = true
			return k.unknown(d, call, "a repetition would get the same reply")
		case r.Outcome != connectors.Refused:
			step.Trouble = k.postpone(d, call, r)
			return step
		case guarded(call) && !knowsKey(r.Answer):
			return k.unknown(d, call, "the refusal of its repetition says nothing of the earlier attempt")
		case r.Answer != nil && k.cfg.answers(row) && (guarded(call) || !call.GetInDoubt()):
			// Only a receiver that knows the key speaks for the earlier attempts, too.
			d.decide(call, sinkv1.Call_REFUSED)
		default:
			call.State = sinkv1.Call_REFUSED
			d.keep(call)
			step.Refusal = refusal(nodev1.Refusal_REJECTED, "%s", r.Reason)
			if r.Park {
				step.Refusal.Kind = nodev1.Refusal_UNDELIVERABLE
			}
			return step
		}
		step.Marks = append(step.Marks, Mark{row, k.cfg.answer(row, call, r.Answer)})
	}
	return step
}

// knowsKey reports whether a refusal surely comes from behind the receiver's store of keys.
// Any other may be that of a proxy, or of a check in front of the store.
func knowsKey(reply *connectors.Answer) bool {
	return reply != nil && (reply.Replayed || reply.Status == http.StatusPaymentRequired)
}

// postpone notes an attempt that has failed, and when the next one may follow.
func (k *sink) postpone(d draft, call *sinkv1.Call, r connectors.Result) error {
	wait := max(backoff(call.GetAttempts(), k.promise), min(r.RetryAfter, retryAfterMax))
	if r.Outcome == connectors.Unknown && k.promise.MaxRepeats > 0 {
		call.UnknownAttempts++
		if !k.repeatsExhausted(call) {
			wait = max(wait, min(k.promise.RepeatAfter, retryAfterMax))
		}
	}
	call.NotBefore = k.cfg.Clock().Add(wait).UnixNano()
	call.InDoubt = call.GetInDoubt() || r.Outcome == connectors.Unknown
	d.keep(call) // a guarded call has its place already
	return k.retry(wait, call)
}
