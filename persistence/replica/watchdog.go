package replica

import (
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
)

// busyFlushStalls is how many times Timing.FlushStall a flush may take on a disk that is saturated, but works.
const busyFlushStalls = 6

// watchLog fails all replicas when the shared log fails, and suspends replicas while a write hangs.
func (h *Host) watchLog() {
	ticker := time.NewTicker(h.config.Timing.Stall / 8)
	defer ticker.Stop()
	for {
		asleep := time.Now()
		select {
		case <-h.log.Failed():
			h.failAll(h.log.Err())
			return
		case <-ticker.C:
			h.watchGroups(time.Since(asleep), h.log.StalledFor)
		case <-h.ctx.Done():
			return
		}
	}
}

// watchGroups checks whether a write to the log or a flush hangs, and suspends or resumes groups accordingly.
// The parameter "slept" is how long the watchdog slept before this call. If that is far too long, the whole
// process was paused and the disk is not at fault, so watchGroups first gives the writes a moment to finish.
func (h *Host) watchGroups(slept time.Duration, appendingFor func() time.Duration) {
	if stall := h.config.Timing.Stall; slept > stall/2 {
		h.logger.Warn("the process was paused: it was stopped by a signal, or got no CPU time", slog.Duration("for", slept.Round(time.Millisecond)))
		if !syncutil.Sleep(h.ctx, stall/4) {
			return
		}
	}
	groups, flushes, log := h.groups(), 0, appendingFor()
	flushStall := h.config.Timing.FlushStall
	if h.log != nil && h.log.SaturatedWithin(flushStall) {
		flushStall *= busyFlushStalls
	}
	for _, r := range h.Replicas() { // include failed replicas, because their hung flushes still hold up others
		if writing, _ := r.flushes.age(); writing > flushStall {
			flushes++
		}
	}
	for _, g := range groups {
		g.watch(log, flushStall, flushes >= cap(h.flushSlot))
	}
}

// LogFailed reports whether the shared log has failed, which is final for this process.
func (h *Host) LogFailed() bool {
	if h.log == nil {
		return false
	}
	select {
	case <-h.log.Failed():
		return true
	default:
		return false
	}
}

func (h *Host) failAll(err error) {
	for _, r := range h.Replicas() {
		r.fail(err)
	}
	h.mu.Lock()
	meta := h.meta
	h.mu.Unlock()
	if meta != nil {
		meta.fail(err)
	}
}

// watch suspends the group while a write exceeds its time limit, and resumes the group when the write
// finishes. Otherwise a leader with a frozen disk would keep sending heartbeats, and no other replica would
// take over.
//
// A hung log write suspends every replica of the node, because none of them could acknowledge anything. A hung
// flush suspends only a leader. A follower keeps running, because the entries that it acknowledges are safe in
// its log, and the majority may depend on that follower.
//
// logWriteTime is how long the current log write has stalled, and flushStall how long a flush may take.
// flushSlotsHung is true if hung flushes occupy all
// of the node's flush slots. A flush that is waiting for a slot then counts as hung too.
func (g *group) watch(logWriteTime, flushStall time.Duration, flushSlotsHung bool) {
	why, leave, suspended := "", false, g.suspended.Load()
	if logWriteTime > g.timing.Stall {
		why, leave = fmt.Sprintf("a write to the log has been hanging for %v", logWriteTime.Round(time.Second)), true
		g.ledFlush = g.ledFlush && suspended
	} else if d := g.flushHangsFor(flushSlotsHung); d > flushStall {
		why = fmt.Sprintf("a flush of the shard file has been hanging for %v", d.Round(time.Second))
		g.ledFlush = g.ledFlush && suspended || g.view().Leads
		leave = g.ledFlush
	} else {
		g.ledFlush = false
	}
	before := g.hanging.Swap(&why)
	switch was := before != nil && *before != ""; {
	case why != "" && !was:
		g.logger.Error("the disk hangs", slog.String("reason", why))
	case why == "" && was:
		g.logger.Warn("the disk responds again")
	}
	switch {
	case leave && !suspended:
		g.suspended.Store(true)
		g.logger.Error("the replica is suspended until its disk responds")
		g.announceExit()
		if l := g.leadership.Load(); l != nil {
			l.end(errSuspended)
		}
	case !leave && suspended:
		g.suspended.Store(false)
		g.logger.Warn("the replica is no longer suspended")
	}
}

func (g *group) flushHangsFor(stuck bool) time.Duration {
	writing, waiting := g.flushes.age()
	if stuck {
		return max(writing, waiting)
	}
	return writing
}

// hangs returns a description of the group's hung disk write, or "" if there is none.
func (g *group) hangs() string {
	if why := g.hanging.Load(); why != nil {
		return *why
	}
	return ""
}

// flushWatch times the current flush of a replica's file. A flush has two stages: it waits for the node's
// flushSlot semaphore, and then it writes. The fields "waiting" and "writing" hold the time at which that
// stage began, in nanoseconds since f.started. Each is 0 while the flush is not in that stage.
type flushWatch struct {
	started          time.Time
	waiting, writing atomic.Int64
}

func (f *flushWatch) now() int64 { return int64(time.Since(f.started)) }
func (f *flushWatch) due()       { f.waiting.Store(f.now()) }
func (f *flushWatch) end()       { f.writing.Store(0) }

func (f *flushWatch) begin() {
	f.waiting.Store(0)
	f.writing.Store(f.now())
}

// age returns how long the current flush has been writing, or how long it has been waiting for the flushSlot
// semaphore.
func (f *flushWatch) age() (writing, waiting time.Duration) {
	since := func(began int64) time.Duration {
		if began == 0 {
			return 0
		}
		return time.Duration(f.now() - began)
	}
	return since(f.writing.Load()), since(f.waiting.Load())
}
