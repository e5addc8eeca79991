package task

import (
	"math"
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
	// readCost is the part of a command that a read counts for, beside a job.
	readCost = 0.1
)

// load measures the calls of clients. Background work makes none, so it never yields to itself.
type load struct {
	calls, reads, changes atomic.Uint64 // since the last measurement

	measured time.Time
	// commandsPerSecond is the latest rate of calls, with reads at readCost.
	commandsPerSecond float64
	// These rates rise at once, and decay within seconds. Otherwise work that stalls clients would get a larger share.
	callsPerSecond, changesPerSecond float64
	// counted holds the calls since the time countedFrom. It starts again when it reaches busyCalls.
	counted     uint64
	countedFrom time.Time
	busyUntil   time.Time
}

// busy measures the load if that is due. A node stays busy for a second, so a stall of its clients is no idleness.
func (l *load) busy(now time.Time) bool {
	if since := now.Sub(l.measured); since >= measureEvery {
		commands, reads := l.calls.Swap(0), l.reads.Swap(0)
		calls := commands + reads
		decay := math.Exp(-since.Seconds())
		l.measured = now
		l.commandsPerSecond = (float64(commands) + readCost*float64(reads)) / since.Seconds()
		l.callsPerSecond = max(float64(calls)/since.Seconds(), decay*l.callsPerSecond)
		l.changesPerSecond = max(float64(l.changes.Swap(0))/since.Seconds(), decay*l.changesPerSecond)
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

// level returns the load, from 0 on an idle node to 1 at fullCalls.
func (l *load) level(now time.Time, ignoreChanges bool) float64 {
	if !l.busy(now) {
		return 0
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
