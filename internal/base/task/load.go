package task

import (
	"sync/atomic"
	"time"
)

const (
	// busyCalls is the number of clients' calls per second from which a node is busy.
	busyCalls = 20
	// fullCalls is the rate of calls or changes from which background work gets its smallest shares.
	fullCalls = 500
	// measureEvery is the shortest time between two measurements of that rate.
	measureEvery = 100 * time.Millisecond
)

// load measures the calls of clients. Background work makes none, so it never yields to itself.
type load struct {
	calls, changes atomic.Uint64 // since the last measurement

	measured         time.Time
	perSecond        float64
	changesPerSecond float64
	// counted holds the calls since the time countedFrom. It starts again when it reaches busyCalls.
	counted     uint64
	countedFrom time.Time
	busyUntil   time.Time
}

// busy measures the load if that is due. A node stays busy for a second, so a stall of its clients is no idleness.
func (l *load) busy(now time.Time) bool {
	if since := now.Sub(l.measured); since >= measureEvery {
		calls := l.calls.Swap(0)
		l.measured = now
		l.perSecond = float64(calls) / since.Seconds()
		l.changesPerSecond = float64(l.changes.Swap(0)) / since.Seconds()
		l.counted += calls
		if period := now.Sub(l.countedFrom); l.counted >= busyCalls || period > time.Second {
			if float64(l.counted) >= busyCalls*period.Seconds() {
				l.busyUntil = now.Add(time.Second)
			}
			l.counted = 0
			l.countedFrom = now
		}
	}
	return now.Before(l.busyUntil)
}

// CountCalls counts commands and reads that the node has executed, or commands that it has applied as a follower.
func (r *Runner) CountCalls(n uint64) { r.load.calls.Add(n) }

// CountChanges counts applied changes to entities. They make no node busy, but show the load of a busy one whose calls
// each cause much work, as sagas do.
func (r *Runner) CountChanges(n uint64) { r.load.changes.Add(n) }

// Busy reports whether the node serves clients.
func (r *Runner) Busy() bool { return r.callsPerSecond() > 0 }

// callsPerSecond returns the rate of clients' calls, or 0 if the node is not busy.
func (r *Runner) callsPerSecond() float64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.load.busy(time.Now()) {
		return 0
	}
	return max(r.load.perSecond, busyCalls)
}
