package sink

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"writ/actors/sink/callstate"
	"writ/base/syncutil"
	"writ/connectors"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// An attempt is overdue if it still runs after its timeout. Its call is then in doubt. The node that has made the
// attempt holds back the repetition, and keeps the late reply until the call's lane takes it. All this is in memory:
// after a change of leader, only a success counts, which its worker lists as an orphan.
const (
	// keepLate is how long a late reply waits for its lane, and maxLateBytes limits the size of all that do.
	keepLate     = 10 * time.Minute
	maxLateBytes = 32 << 20
	lateOverhead = 1 << 10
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
	id           string
	running      []*Attempt // the overdue attempts
	first, since time.Time  // the timeouts of the first and the latest of them
	attempts     uint32     // the call's attempts since the first overdue one, which counts too
	reply        *connectors.Result
	replier      uint32 // the number of the attempt that has given the reply
	// An operator, or the answer to the emitter, has said that the attempts up to denied have had no effect. confirmed is
	// set if an operator has said that the call has had one.
	denied           uint32
	confirmed, ended bool
	skipped          bool // set if an operator has dropped the call without a verdict
}

// overdueCalls holds the overdue calls of all sinks on a node. It is safe for concurrent use.
type overdueCalls struct {
	mu             sync.Mutex
	calls          map[callName]*overdueCall
	bytes          int
	replied        map[string]time.Time // the latest late reply, by sink
	contradictions contradictions
}

func lateBytes(r *connectors.Result) int {
	if r.Answer == nil {
		return lateOverhead
	}
	return lateOverhead + len(r.Answer.Body)
}

// watch notes that an attempt is overdue, and waits for its reply in the background.
func (s *Set) watch(a *Attempt, reply <-chan connectors.Result) {
	o, name := &s.overdue, callOf(a.rows[0])
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.calls == nil {
		o.calls, o.replied = map[callName]*overdueCall{}, map[string]time.Time{}
	}
	c := o.calls[name]
	if c == nil {
		c = &overdueCall{id: a.call.EventID, attempts: 1, first: time.Now()}
		o.calls[name] = c
	}
	c.running = append(c.running, a)
	c.since = time.Now()
	first := !a.call.MayHaveEffect()
	decided := make(chan struct{})
	a.custody.KeepLateReply(decided)
	go func() {
		defer close(decided)
		select {
		case r := <-reply:
			r.Reason = a.sink.printable(r.Reason)
			switch {
			case !r.Outcome.Done() && r.Answer == nil:
			case a.sink.promise.ReceiverByID:
				a.sink.receivers.record(a.rows[0], &r)
			default: // the receiver works, although it is slow
				a.sink.breaker.record(a.turn.class, r)
				a.sink.health.called(a.rows[0], a.turn.class, r)
			}
			if o.arrived(a, c, &r, first) {
				s.remind(a, c)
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
	decides := r.Outcome.Done() || rejected
	if decides {
		o.compare(name, c, r, uint32(a.number))
	}
	switch {
	case !decides || c.ended && !c.skipped || c.reply != nil:
	case c.skipped || o.bytes+lateBytes(r) > maxLateBytes:
		o.discard(a, c, r)
	default:
		c.reply, c.replier = r, uint32(a.number)
		o.bytes += lateBytes(r)
		kept = true
	}
	o.forget(name, c)
	return kept
}

// remind has a late reply's lane delivered again until it has taken the reply. One reminder is not enough, because
// the lane may be about to park.
func (s *Set) remind(a *Attempt, c *overdueCall) {
	o, row, name := &s.overdue, a.rows[0], callOf(a.rows[0])
	ctx, cancel := context.WithTimeout(s.life, keepLate)
	defer cancel()
	waits := func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return c.reply != nil
	}
	for n := 1; waits() && ctx.Err() == nil; n++ {
		if s.cfg.Ledger != nil { // a paused lane does not act on its verdict
			ledger, _ := s.cfg.Ledger(a.Name().Destination)
			if call, _ := a.Name().callIn(ledger, c.id); call != nil {
				o.reply(row, call)
			}
		}
		if s.cfg.Redeliver != nil && s.cfg.Redeliver(ctx, row) {
			break
		}
		syncutil.Sleep(ctx, syncutil.Backoff(n, time.Second, time.Minute))
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if c.reply != nil {
		o.discard(a, c, c.reply)
	}
	o.dropReply(c)
	o.forget(name, c)
}

// discard reports a late success that its call has not taken, unless its worker keeps it for the next leader.
func (o *overdueCalls) discard(a *Attempt, c *overdueCall, r *connectors.Result) {
	if r.Outcome.Done() && !a.custody.Released() {
		o.contradictions.warnUnjudged(callOf(a.rows[0]), c.id)
	}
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

// compare lists an attempt's reply if it contradicts its call's verdict. The reply may be nil. The caller holds mu.
func (o *overdueCalls) compare(name callName, c *overdueCall, r *connectors.Result, attempt uint32) {
	if r != nil && (r.Outcome.Done() && attempt <= c.denied || !r.Outcome.Done() && c.confirmed) {
		o.contradictions.add(name, c.id, r.Outcome.Done())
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
func (o *overdueCalls) reply(row *recordv1.Row, call *callstate.Call) (r *connectors.Result) {
	o.with(row, func(name callName, c *overdueCall) {
		if call.Settled() && call.IsTaken() {
			c.confirmed = true
		} else if call.Settled() {
			c.denied = call.Attempts
		}
		o.compare(name, c, c.reply, c.replier)
		r = c.reply
	})
	return r
}

// repeated notes that another attempt at an event begins.
func (o *overdueCalls) repeated(row *recordv1.Row) {
	o.with(row, func(_ callName, c *overdueCall) { c.attempts++ })
}

// ended notes that the call for an event has ended. Its overdue attempts are unwanted if another one has ended it. After
// an operator's verdict they run on, because their results may contradict it.
func (o *overdueCalls) ended(row *recordv1.Row, call *callstate.Call) {
	o.with(row, func(name callName, c *overdueCall) {
		if call.IsRefused() {
			c.denied = math.MaxUint32
		}
		endsUnknown := call.IsDropped() && call.BeganAt != 0 && row.GetEvent() != nil
		if IsGivenUp(row) || endsUnknown || !call.Settled() && !call.IsDropped() {
			for _, a := range c.running {
				a.GiveUp()
			}
		}
		c.ended = true
		c.skipped = call.IsDropped() && !call.Saga && !endsUnknown
		o.compare(name, c, c.reply, c.replier)
		o.dropReply(c)
		o.forget(name, c)
	})
}

// Problems lists the receivers that fail, the functions that hang, and the results that have contradicted a verdict.
func (s *Set) Problems() []*writv1.Problem {
	failing, o := s.failingReceivers(), &s.overdue
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Concat(failing, o.hung(s.cfg.Node), o.contradictions.problems(s.cfg.Node))
}
