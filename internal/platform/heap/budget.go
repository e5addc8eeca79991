package heap

import (
	"log/slog"
	"math"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// Shares of the budget, as divisors. Together with the Raft log's buffers and running flushes
// they fill about the target.
const (
	idleShare      = 16
	unflushedShare = 5
	filterShare    = 5
)

// Sizes of the live heap, in percent of the budget. The rest is room for garbage: with less,
// the collector would run all the time.
const (
	targetPercent    = 60 // above it the caches shrink
	exhaustedPercent = 75 // above it they are given up at once
	refusePercent    = 80 // above it commands are refused, unless giving them up has helped
)

const (
	// full is the scale of caches that are not shrunk. They grow back by one for each measurement.
	full = 64
	// shedTime is how long evictions and flushes get to free memory before commands are refused.
	shedTime = 3 * time.Second
	// staleAfter is the age at which a high measurement is repeated by a forced collection:
	// a process that has stopped allocating makes none by itself.
	staleAfter = time.Second
)

// Budget divides a memory budget among a node's caches. It does not add up what each part
// believes that it holds: it measures the live heap, which includes work in flight, the Raft log,
// handlers' own data and other nodes of the process, and scales the caches to fit beside them.
//
// Measure belongs to one goroutine; the other methods may be called from any.
type Budget struct {
	bytes  uint64 // 0: none
	log    *slog.Logger
	shrunk atomic.Int64 // full minus the scale of the caches

	cycle     uint64    // the collection that was last acted on
	collected time.Time // when it was seen
	nextForce time.Time
	exhausted time.Time // since when the caches have been given up; zero: they have not
	warned    time.Time
}

// NewBudget makes a budget of so many bytes. With 0 it bounds nothing.
func NewBudget(bytes uint64, log *slog.Logger) *Budget { return &Budget{bytes: bytes, log: log} }

// IdleBytes is the memory for idle entities.
func (b *Budget) IdleBytes() int64 { return b.scaled(idleShare) }

// UnflushedBytes is the memory for what all stores have not yet written to their files.
func (b *Budget) UnflushedBytes() int64 { return b.scaled(unflushedShare) }

// FilterBytes is the memory for the filters of idempotency keys. They are expensive to read
// again, so they shrink last.
func (b *Budget) FilterBytes() int64 {
	switch {
	case b.bytes == 0:
		return math.MaxInt64
	case b.Exhausted():
		return int64(b.bytes / filterShare / 4)
	}
	return int64(b.bytes / filterShare)
}

// CacheBytes is the page cache that the shard files can count on. It is not part of the budget:
// the default budget leaves as much again, which the files share with the Raft log.
func (b *Budget) CacheBytes() int64 {
	if b.bytes == 0 {
		return math.MaxInt64
	}
	return int64(b.bytes / 2)
}

func (b *Budget) scaled(share uint64) int64 {
	if b.bytes == 0 {
		return math.MaxInt64
	}
	return int64(b.bytes/share/full) * (full - b.shrunk.Load())
}

// Pressure is how far the caches have shrunk, from 0 to 1.
func (b *Budget) Pressure() float64 { return float64(b.shrunk.Load()) / full }

// Exhausted reports that nothing is left for caches.
func (b *Budget) Exhausted() bool { return b.shrunk.Load() == full }

// Live is the size of the live heap at the last collection, and of the stacks.
func (b *Budget) Live() int64 {
	live, _ := sample()
	return int64(live)
}

func sample() (live, cycle uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() + samples[1].Value.Uint64(), samples[2].Value.Uint64()
}

// Measure adjusts the caches and returns what counts against the budget. Call it a few times
// per second.
func (b *Budget) Measure() uint64 {
	now := time.Now()
	live, cycle := sample()
	if cycle == b.cycle && live > b.percent(targetPercent) && now.Sub(b.collected) >= staleAfter && now.After(b.nextForce) {
		runtime.GC()
		b.nextForce = now.Add(10 * time.Since(now)) // a tenth of the time at most
		live, cycle = sample()
	}
	return b.adjust(now, live, cycle)
}

func (b *Budget) percent(p uint64) uint64 { return b.bytes / 100 * p }

func (b *Budget) adjust(now time.Time, live, cycle uint64) (used uint64) {
	fresh := cycle != b.cycle
	if fresh {
		b.cycle, b.collected = cycle, now
	}
	scale := full - b.shrunk.Load()
	switch {
	case live > b.percent(exhaustedPercent):
		scale = 0
	case live <= b.percent(targetPercent):
		scale = min(full, scale+1)
	case fresh:
		scale = scale * 3 / 4
	}
	b.shrunk.Store(full - scale)
	switch {
	case scale > 0:
		b.exhausted = time.Time{}
	case b.exhausted.IsZero():
		b.exhausted = now
		b.warn(now, live)
	}
	used = live * 100 / refusePercent
	if live < b.bytes && (scale > 0 || b.collected.Sub(b.exhausted) < shedTime) {
		return min(used, b.bytes-1) // it may be caches that fill the heap
	}
	return used
}

func (b *Budget) warn(now time.Time, live uint64) {
	if now.Sub(b.warned) >= time.Minute {
		b.warned = now
		b.log.Warn("the memory budget is nearly used up: evicting idle entities and flushing early",
			slog.Uint64("live_mib", live>>20), slog.Uint64("budget_mib", b.bytes>>20))
	}
}
