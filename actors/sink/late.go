package sink

import (
	"context"
	"slices"
	"sync"
	"time"

	"writ/connectors"
	"writ/internal/base/problem"
	"writ/internal/base/util/pause"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
	writv1 "writ/proto/writ/v1"
)

// An attempt is overdue if it still runs after its timeout. Its call is then in doubt. The node that has made the
// attempt holds back the repetition, and keeps the late reply until the call's lane takes it. All this is in memory:
// after a change of leader, only a success counts, which its worker lists as an orphan.
const (
	// A repetition waits until the sink has had no late reply for holdTimeouts times its timeout, and at least for
	// minHold. So a function that hangs is repeated soon, and one in a queue that moves is not. The wait never exceeds
	// maxHold, or half of the key's window.
	holdTimeouts = 4
	minHold      = time.Minute
	maxHold      = time.Hour
	// holdPoll is the longest time for which a lane sleeps while its repetition waits.
	holdPoll = 5 * time.Second
	// keepLate is how long a late reply waits for its lane, and maxLateBytes limits the size of all that do.
	keepLate     = 10 * time.Minute
	maxLateBytes = 32 << 20
	lateOverhead = 1 << 10
	// A contradiction is listed for listContradiction, and a node lists the latest maxContradictions.
	listContradiction = 24 * time.Hour
	maxContradictions = 100
)

// callName identifies the call for one event.
type callName struct {
	lane            laneName
	sink            string
	epoch, position uint64
}

func callOf(row *recordv1.Row) callName {
	return callName{laneOf(row), row.GetDestination().GetKind(), row.GetEpoch(), row.GetLaneSequence()}
}

// overdueCall is a call that has an overdue attempt, or a late reply.
type overdueCall struct {
	id       string
	running  []*Attempt // the overdue attempts
	since    time.Time  // the timeout of the latest of them
	attempts uint32     // the call's attempts since the first overdue one, which counts too
	reply    *connectors.Result
	// verdict is TAKEN or REFUSED once an operator, or the answer to the emitter, has said whether the call has
	// taken effect.
	verdict       sinkv1.Call_State
	ended, listed bool
}

// contradiction is a late reply that disagrees with a verdict.
type contradiction struct {
	name  callName
	id    string
	taken bool
	at    time.Time
}

// overdueCalls holds the overdue calls of all sinks on a node. It is safe for concurrent use.
type overdueCalls struct {
	mu             sync.Mutex
	calls          map[callName]*overdueCall
	bytes          int
	replied        map[string]time.Time // the latest late reply, by sink
	contradictions []contradiction
}

func lateBytes(r *connectors.Result) int {
	if r.Answer == nil {
		return lateOverhead
	}
	return lateOverhead + len(r.Answer.Body)
}

// watch notes that an attempt is overdue, and waits for its reply in the background.
func (s *Set) watch(a *Attempt, reply <-chan connectors.Result) {
	o, row, name := &s.overdue, a.rows[0], callOf(a.rows[0])
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.calls == nil {
		o.calls, o.replied = map[callName]*overdueCall{}, map[string]time.Time{}
	}
	c := o.calls[name]
	if c == nil {
		c = &overdueCall{id: a.call.GetEventId(), attempts: 1}
		o.calls[name] = c
	}
	c.running = append(c.running, a)
	c.since = time.Now()
	first := !a.call.GetInDoubt()
	go func() {
		select {
		case r := <-reply:
			r.Reason = a.sink.printable(r.Reason)
			if r.Outcome.Done() || r.Answer != nil { // the receiver works, although it is slow
				a.sink.breaker.record(a.turn.class, r)
				a.sink.health.called(name.lane, a.turn.class, r)
			}
			if o.arrived(a, c, &r, first) {
				s.remind(row, c)
			}
		case <-s.life.Done():
		}
	}()
}

// arrived stores a late reply if it decides its call, and reports whether it does. first says that no earlier attempt
// may have taken effect.
func (o *overdueCalls) arrived(a *Attempt, c *overdueCall, r *connectors.Result, first bool) (kept bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	name := callOf(a.rows[0])
	c.running = slices.DeleteFunc(c.running, func(other *Attempt) bool { return other == a })
	o.replied[name.sink] = time.Now()
	rejected := r.Outcome == connectors.Refused && r.Answer != nil && first && c.attempts == 1
	if c.reply == nil && (r.Outcome.Done() || rejected) {
		c.reply = r
		o.bytes += lateBytes(r)
		o.compare(name, c)
		kept = !c.ended && o.bytes <= maxLateBytes
		if !kept {
			o.dropReply(c)
		}
	}
	o.forget(name, c)
	return kept
}

// remind has a late reply's lane delivered again until it has taken the reply. One reminder is not enough, because
// the lane may be about to park.
func (s *Set) remind(row *recordv1.Row, c *overdueCall) {
	o, name := &s.overdue, callOf(row)
	ctx, cancel := context.WithTimeout(s.life, keepLate)
	defer cancel()
	waits := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return c.reply != nil
	}
	for n := 1; waits() && ctx.Err() == nil; n++ {
		if s.cfg.Redeliver != nil {
			s.cfg.Redeliver(ctx, row)
		}
		pause.For(ctx, pause.Nth(n, time.Second, time.Minute))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dropReply(c)
	o.forget(name, c)
}

// dropReply frees a call's reply. The caller holds mu.
func (o *overdueCalls) dropReply(c *overdueCall) {
	if c.reply != nil {
		o.bytes -= lateBytes(c.reply)
		c.reply = nil
	}
}

// forget removes a call of which nothing is left to wait for. The caller holds mu.
func (o *overdueCalls) forget(name callName, c *overdueCall) {
	if len(c.running) == 0 && c.reply == nil && o.calls[name] == c {
		delete(o.calls, name)
	}
}

// compare lists a reply that contradicts its call's verdict. The caller holds mu.
func (o *overdueCalls) compare(name callName, c *overdueCall) {
	if c.reply == nil || c.listed || c.verdict == sinkv1.Call_STATE_UNSPECIFIED || c.reply.Outcome.Done() == (c.verdict == sinkv1.Call_TAKEN) {
		return
	}
	c.listed = true
	o.list(name, c.id, c.reply.Outcome.Done())
}

// contradict lists an orphan's result that contradicts its call's verdict.
func (o *overdueCalls) contradict(name callName, id string, taken bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.list(name, id, taken)
}

// list adds a contradiction, unless its call has one. The caller holds mu.
func (o *overdueCalls) list(name callName, id string, taken bool) {
	if !slices.ContainsFunc(o.contradictions, func(c contradiction) bool { return c.name == name }) {
		o.contradictions = append(o.contradictions[max(0, len(o.contradictions)+1-maxContradictions):], contradiction{name, id, taken, time.Now()})
	}
}

// with runs f on the overdue call for an event, if there is one.
func (o *overdueCalls) with(row *recordv1.Row, f func(callName, *overdueCall)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if name := callOf(row); o.calls[name] != nil {
		f(name, o.calls[name])
	}
}

// reply returns the late reply that decides a call, or nil. It also notes the verdict that the ledger has for it.
func (o *overdueCalls) reply(row *recordv1.Row, call *sinkv1.Call) (r *connectors.Result) {
	o.with(row, func(name callName, c *overdueCall) {
		if call.GetSettled() && c.verdict == sinkv1.Call_STATE_UNSPECIFIED {
			c.verdict = sinkv1.Call_REFUSED
			if call.GetState() == sinkv1.Call_TAKEN {
				c.verdict = sinkv1.Call_TAKEN
			}
			o.compare(name, c)
		}
		r = c.reply
	})
	return r
}

// repeated notes that another attempt at an event begins.
func (o *overdueCalls) repeated(row *recordv1.Row) {
	o.with(row, func(_ callName, c *overdueCall) { c.attempts++ })
}

// ended notes that the call for an event has ended in the given state.
func (o *overdueCalls) ended(row *recordv1.Row, state sinkv1.Call_State) {
	o.with(row, func(name callName, c *overdueCall) {
		if state == sinkv1.Call_REFUSED {
			c.verdict = state
		}
		if IsGivenUp(row) {
			for _, a := range c.running {
				a.GiveUp()
			}
		}
		c.ended = true
		o.compare(name, c)
		o.dropReply(c)
		o.forget(name, c)
	})
}

// hold returns how much longer the repetition of a call waits for an overdue attempt.
func (o *overdueCalls) hold(k *sink, row *recordv1.Row) (left time.Duration) {
	o.with(row, func(name callName, c *overdueCall) {
		if len(c.running) == 0 {
			return
		}
		limit := maxHold
		if k.promise.KeyWindow > 0 {
			limit = min(limit, k.promise.KeyWindow/2-k.timeout())
		}
		quiet := min(time.Since(c.since), time.Since(o.replied[name.sink]))
		left = min(limit-time.Since(c.since), max(minHold, holdTimeouts*k.timeout())-quiet)
	})
	return left
}

// Problems lists the late replies that have contradicted a verdict.
func (s *Set) Problems() (list []*writv1.Problem) {
	o := &s.overdue
	o.mu.Lock()
	defer o.mu.Unlock()
	o.contradictions = slices.DeleteFunc(o.contradictions, func(c contradiction) bool { return time.Since(c.at) >= listContradiction })
	for _, c := range o.contradictions {
		verdict, reply := "has taken effect", "rejected it"
		if c.taken {
			verdict, reply = "has had no effect", "reported its success"
		}
		subject := &writv1.Subject{Node: s.cfg.Node, Sink: c.name.sink, Tenant: c.name.lane.source.Tenant, Id: c.id}
		list = append(list, problem.New(problem.ReplyContradicts, subject,
			"the verdict on call %s from %v to %s/%s was that it %s, but its function %s at %s: compare the entity with the receiver's records",
			c.id, c.name.lane.source, c.name.sink, c.name.lane.key, verdict, reply, c.at.UTC().Format(time.RFC3339)))
	}
	return list
}
