package disk

import (
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

const (
	// A device is saturated in an interval if it is busy for busyShare of it, and either its operations take
	// slowOperation on average, or they form a queue of minQueue on a node that has CPU time to spare. Being busy
	// is not enough, because a log that is synced without a pause keeps any disk busy.
	busyShare     = 0.9
	slowOperation = 5 * time.Millisecond
	minQueue      = 2
	// SlowCall is the latency from which a call counts as waiting.
	SlowCall = 10 * time.Millisecond
	// loadSamples is the number of intervals of which most must have been saturated. A flush or a merge is shorter.
	loadSamples = 15
)

// Counters are the totals of a block device since the machine has started. They include the work of other processes.
type Counters struct {
	Device                  string
	Reads, Writes           uint64
	BytesRead, BytesWritten uint64
	// Busy is the time in which an operation was in flight, and Queued the sum of the times of all operations.
	Busy, Queued time.Duration
}

// Devices returns the counters of the devices that hold a data directory's log and shard files, as far as they are known.
func Devices(dir string) (all []Counters) {
	for _, part := range []string{"log", "shards"} {
		c, err := countersOf(filepath.Join(dir, part))
		if err == nil && (len(all) == 0 || all[0].Device != c.Device) {
			all = append(all, c)
		}
	}
	return all
}

// Interval is what a node has observed since the previous one.
type Interval struct {
	End     time.Time
	Devices []Counters
	// CallsWait is true if most calls, or the syncs of the log, have taken at least [SlowCall].
	CallsWait bool
	// CPUBusy is true if the node has no CPU time to spare, which also makes calls wait.
	CPUBusy bool
	// CPUDelay is how long a goroutine has waited for a CPU.
	CPUDelay time.Duration
}

// Load finds out whether a node's calls wait for a saturated disk. It needs no other node to compare with. The zero value
// is ready to use, and it is safe for concurrent use.
type Load struct {
	mu       sync.Mutex
	previous Interval
	// reads and syncs hold the slow operations of the current interval.
	reads, syncs waits
	// findings describes the latest intervals, the newest last. It is empty for one that was not saturated.
	findings []string
}

// Observe judges the interval that has just ended.
func (l *Load) Observe(now Interval) {
	l.mu.Lock()
	defer l.mu.Unlock()
	finding := ""
	for i, c := range now.Devices {
		if finding == "" && now.CallsWait && i < len(l.previous.Devices) {
			finding = saturation(l.previous.Devices[i], c, now.End.Sub(l.previous.End), now.CPUBusy)
		}
	}
	if finding == "" && now.CallsWait {
		finding = l.ownWaits(now)
	}
	l.reads, l.syncs = waits{}, waits{}
	l.previous = now
	l.findings = append(l.findings[max(0, len(l.findings)+1-loadSamples):], finding)
}

// saturation describes what a device has done between two readings, or returns "" if it had capacity to spare.
func saturation(before, after Counters, length time.Duration, cpuBusy bool) string {
	if after.Device != before.Device || after.Reads < before.Reads || after.Writes < before.Writes {
		return ""
	}
	reads, writes := after.Reads-before.Reads, after.Writes-before.Writes
	if reads+writes == 0 || float64(after.Busy-before.Busy) < busyShare*float64(length) {
		return ""
	}
	queued := after.Queued - before.Queued
	each := queued / time.Duration(reads+writes)
	if each < slowOperation && (cpuBusy || queued < minQueue*length) {
		return ""
	}
	perSecond := func(n uint64) float64 { return float64(n) / length.Seconds() }
	return fmt.Sprintf("its disk %s is the limit: it is busy all the time with %.0f reads, %.0f writes and %.0f MiB per second, and an operation takes %v",
		after.Device, perSecond(reads), perSecond(writes), perSecond(after.BytesRead+after.BytesWritten-before.BytesRead-before.BytesWritten)/(1<<20),
		each.Round(100*time.Microsecond))
}

// Saturation describes the disk if calls have waited for it in most of the latest intervals, and is "" otherwise.
func (l *Load) Saturation() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := slices.DeleteFunc(slices.Clone(l.findings), func(finding string) bool { return finding == "" })
	if 2*len(found) <= loadSamples {
		return ""
	}
	return found[len(found)-1]
}
