package task

import (
	"math"
	"sync/atomic"
	"time"
)

const (
	// busyCalls is the number of clients' calls per second from which a node is busy. A waiting call counts as much.
	busyCalls = 20
	// fullCalls is the rate of calls or changes from which background work gets its smallest shares.
	fullCalls = 500
	// measureEvery is the shortest time between two measurements of that rate.
	measureEvery = 100 * time.Millisecond
	// readCost is the part of a command that a read counts for, beside a job.
	readCost = 0.1
	// clientsReturnWithin is the time that clients need to find a node that has begun to lead.
	clientsReturnWithin = 2 * time.Second
)

// load measures the calls of clients. Background work makes none, so it never yields to itself.
type load struct {
	calls, reads, changes atomic.Uint64 // since the last measurement
	waiting               atomic.Int64

	measured time.Time
	// commandsPerSecond is the latest rate of calls, with reads at readCost.
	commandsPerSecond float64
	// These rates rise at once, and decay within seconds. Otherwise work that stalls clients would get a larger share.
	callsPerSecond, changesPerSecond float64
	// counted holds the calls since the time countedFrom. It starts again when it reaches busyCalls.
	counted     uint64
	countedFrom time.Time
	busyUntil   time.Time
	// These are the waiting calls at the latest measurement, and when callsPerSecond last rose.
	lastWaiting, waitingAtPeak int64
	// expectedUntil is the time until which the load counts as full. See [Runner.ExpectCalls].
	expectedUntil time.Time
}

// busy measures the load if that is due. A node stays busy for a second after its last sign of load.
func (l *load) busy(now time.Time) bool {
	if now.Sub(l.measured) >= measureEvery {
		l.measure(now)
	}
	return now.Before(l.busyUntil) || now.Before(l.expectedUntil)
}

func (l *load) measure(now time.Time) {
	since := now.Sub(l.measured).Seconds()
	l.measured = now
	commands := l.calls.Swap(0)
	reads := l.reads.Swap(0)
	l.commandsPerSecond = (float64(commands) + readCost*float64(reads)) / since

	// A call that only one measurement has seen may have been quick.
	waiting := l.waiting.Load()
	stalled := min(waiting, l.lastWaiting)
	l.lastWaiting = waiting
	if stalled > 0 {
		l.busyUntil = now.Add(time.Second)
	}

	// If as many calls wait as at the peak, the clients have not left, but have been slowed. A peak at which none waited,
	// such as that of a follower, came from other clients.
	decay := math.Exp(-since)
	if stalled > 0 && l.waitingAtPeak > 0 && waiting >= l.waitingAtPeak {
		decay = 1
	}
	l.callsPerSecond *= decay
	if rate := max(float64(commands+reads)/since, float64(stalled*busyCalls)); rate > l.callsPerSecond {
		l.callsPerSecond = rate
		l.waitingAtPeak = waiting
	}
	l.changesPerSecond = max(float64(l.changes.Swap(0))/since, decay*l.changesPerSecond)

	l.counted += commands + reads
	if period := now.Sub(l.countedFrom); l.counted >= busyCalls || period > time.Second {
		if float64(l.counted) >= busyCalls*period.Seconds() {
			l.busyUntil = now.Add(time.Second)
		}
		l.counted = 0
		l.countedFrom = now
	}
}

// level returns the load, from 0 on an idle node to 1 at fullCalls.
func (l *load) level(now time.Time, ignoreChanges bool) float64 {
	if !l.busy(now) {
		return 0
	}
	if now.Before(l.expectedUntil) {
		return 1
	}
	perSecond := max(l.callsPerSecond, busyCalls)
	if !ignoreChanges {
		perSecond = max(perSecond, l.changesPerSecond)
	}
	return min(perSecond/fullCalls, 1)
}

// CountReads counts reads that the node has served.
func (r *Runner) CountReads(n uint64) { r.load.reads.Add(n) }

// CountCalls counts the other calls that the node has executed, or commands that it has applied as a follower.
func (r *Runner) CountCalls(n uint64) { r.load.calls.Add(n) }

// AddWaiting changes the number of clients' calls that the node has yet to execute. They count as load, because a client
// that waits makes no further call.
func (r *Runner) AddWaiting(n int64) { r.load.waiting.Add(n) }

// ExpectCalls makes the load count as full for a moment after the node has begun to lead a shard. Until its clients
// have found it, a lack of calls does not mean that it is idle.
func (r *Runner) ExpectCalls(leadsSince time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.load.expectedUntil = later(r.load.expectedUntil, leadsSince.Add(clientsReturnWithin))
}

// CountChanges counts applied changes to entities. They make no node busy, but show the load of a busy one whose calls
// each cause much work, as sagas do.
func (r *Runner) CountChanges(n uint64) { r.load.changes.Add(n) }

// Busy reports whether the node serves clients.
func (r *Runner) Busy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.load.busy(time.Now())
}

// commandsPerSecond returns the load that jobs yield to, or 0 if the node is not busy.
func (r *Runner) commandsPerSecond() float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.load.busy(time.Now()) {
		return 0
	}
	return r.load.commandsPerSecond
}
