package disk

import (
	"cmp"
	"fmt"
	"time"
)

// A device's counters miss the waits before it, such as those for a container's limit, and some file systems have no
// counters. So a node also times its own operations.
const (
	// slowSync is slowOperation for a sync, which takes several operations.
	slowSync = 25 * time.Millisecond
	// The disk is the limit if the slow reads add up to readShare of an interval, or the slow syncs to syncShare.
	readShare = 0.5
	syncShare = 0.8
	// Each time includes a wait for a CPU. It must be cpuDelays times as long as that, and on a node without CPU time
	// to spare also slowWithoutCPU.
	cpuDelays      = 4
	slowWithoutCPU = 150 * time.Millisecond
)

// waits adds up slow operations.
type waits struct {
	count int
	total time.Duration
}

// NoteRead records the time of a read of a shard file.
func (l *Load) NoteRead(took time.Duration) {
	if took >= slowOperation {
		l.note(&l.reads, took)
	}
}

// NoteSync records the time of a synced write to the log.
func (l *Load) NoteSync(took time.Duration) {
	if took >= slowSync {
		l.note(&l.syncs, took)
	}
}

func (l *Load) note(w *waits, took time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	w.count++
	w.total += took
}

// ownWaits describes the operations that have waited for much of an interval, or returns "". The caller holds mu.
func (l *Load) ownWaits(now Interval) string {
	length := now.End.Sub(l.previous.End)
	least := cpuDelays * now.CPUDelay
	if now.CPUBusy {
		least = max(least, slowWithoutCPU)
	}
	describe := func(what string, w waits, share float64) string {
		each := w.total / time.Duration(max(w.count, 1))
		if each <= least || w.total.Seconds() < share*length.Seconds() {
			return ""
		}
		return fmt.Sprintf("its disk is the limit: %.0f %s per second take %v each; no device reports that it is saturated, so check the I/O limits of its container and its file system",
			float64(w.count)/length.Seconds(), what, each.Round(100*time.Microsecond))
	}
	return cmp.Or(describe("reads", l.reads, readShare), describe("syncs", l.syncs, syncShare))
}
