package sink

import (
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"writ/actors/sink/callstate"
	"writ/base/problem"
	"writ/base/workerproto"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// This file decides when a call is repeated beside a function that still runs, and may hang.

const (
	// A repetition waits until the sink has had no late reply for holdTimeouts times its timeout, and at least for
	// minHold. So a function that hangs is repeated soon, and one in a queue that moves is not. The wait never exceeds
	// maxHold, or half of the key's window.
	holdTimeouts = 4
	minHold      = time.Minute
	maxHold      = time.Hour
	// holdPoll is the longest time for which a lane sleeps while its repetition waits.
	holdPoll = 5 * time.Second
	// holdJitter keeps several nodes from counting on the same spare place at once.
	holdJitter = time.Second
)

func (k *sink) longestHold() time.Duration {
	if k.promise.KeyWindow > 0 {
		return min(maxHold, k.promise.KeyWindow/2-k.timeout())
	}
	return maxHold
}

// hold returns how much longer the repetition of a call waits for an overdue attempt.
func (o *overdueCalls) hold(k *sink, row *recordv1.Row) (left time.Duration) {
	o.with(row, func(name callName, c *overdueCall) {
		if len(c.running) > 0 {
			quiet := min(time.Since(c.since), time.Since(o.replied[name.sink]))
			left = min(k.longestHold()-time.Since(c.since), max(minHold, holdTimeouts*k.timeout())-quiet)
		}
	})
	return left
}

// running returns the number of a call's overdue attempts.
func (o *overdueCalls) running(row *recordv1.Row) (n int) {
	o.with(row, func(_ callName, c *overdueCall) { n = len(c.running) })
	return n
}

// stillRunning returns how many of the call's attempts are known to run: overdue ones, and orphans.
func (c *pendingCall) stillRunning() int {
	n := c.set.overdue.running(c.Rows[0])
	if c.call.Attempts == 0 {
		return n
	}
	for _, o := range c.orphans() {
		if o.State == workerproto.Running {
			n++
		}
	}
	return n
}

// holdRepetition returns a transient error if the call must not be repeated yet beside that many attempts.
func (c *pendingCall) holdRepetition(running int) error {
	if running == 0 {
		return nil
	}
	left, demand := c.set.overdue.hold(c.sink, c.Rows[0]), c.demand()
	limited := demand.IsLimited()
	wait, why := holdPoll, "its function still runs after its timeout"
	switch {
	case left > 0 && limited:
		wait = min(wait, left)
	case left > 0:
		wait = min(wait, left)
		why += `: if calls queue in the worker, give the function a "limit", or lower the sink's "concurrency"`
	case !limited:
		return nil
	case running > 1:
		why += ", and so does a repetition"
	case !demand.HasSpare(c.Turn != nil):
		why += `, and a repetition would leave no place of its "limit" free`
	default:
		return nil
	}
	if limited {
		wait += rand.N(holdJitter)
	}
	if c.sink.promise.ReceiverByID {
		return postponedBy(c.delay(wait, why), wait)
	}
	return dueIn(c.delay(wait, why), wait)
}

// mayHangElsewhere reports whether the latest attempt at a call with a limit has timed out, and this node does not watch
// it. A takeover then finds out whether it still has its place.
func (c *pendingCall) mayHangElsewhere() bool {
	call, row := c.call, c.Rows[0]
	repeats := c.sink.promise.KeyWindow > 0 && !call.GivenUp() && !IsGivenUp(row)
	return call.Stage() == callstate.Overdue && repeats && c.set.overdue.running(row) == 0 && c.demand().IsLimited()
}

// hung lists the sinks whose functions keep places of a limit long after their timeout. The caller holds mu.
func (o *overdueCalls) hung(node string) (list []*writv1.Problem) {
	bySink := map[string][]*overdueCall{}
	for name, c := range o.calls {
		if len(c.running) > 0 && time.Since(c.first) >= min(minHold, c.running[0].sink.longestHold()) && c.running[0].turn.demand.IsLimited() {
			bySink[name.sink] = append(bySink[name.sink], c)
		}
	}
	for _, sink := range slices.Sorted(maps.Keys(bySink)) {
		oldest := slices.MinFunc(bySink[sink], func(a, b *overdueCall) int { return a.first.Compare(b.first) })
		a := oldest.running[0]
		p := problem.New(problem.FunctionsHung, &writv1.Subject{Node: node, Sink: sink},
			`call %s from %v to sink %s still runs in worker %s %v after its timeout, and keeps a place of its "limit": if it hangs, restart that worker`,
			oldest.id, laneOf(a.rows[0]).source, sink, a.custody.Worker(), time.Since(oldest.first).Round(time.Second))
		p.Count = uint64(len(bySink[sink]))
		list = append(list, p)
	}
	return list
}
