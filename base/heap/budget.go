package heap

import (
	"log/slog"
	"math"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"time"
)

// These divisors give each cache its share of the memory budget. For example, idle entities may use 1/16 of
// it. Together with the Raft log's buffers and running flushes, the caches then fill about targetPercent of
// the budget.
const (
	idleShare      = 16
	unflushedShare = 5
	filterShare    = 5
	workShare      = 4
)

// These thresholds for the live heap are in percent of the budget. They stay well below 100 to leave space for
// garbage, because the collector would otherwise run constantly.
const (
	targetPercent    = 60 // above it, the caches shrink
	exhaustedPercent = 75 // above it, the caches are emptied at once
	refusePercent    = 80 // above it, commands are refused if emptying the caches has not helped
)

const (
	// full is the number of steps between empty caches and caches at their full size. After the caches have
	// shrunk, they grow back by one step per measurement.
	full = 64
	// shedTime is the time that evictions and flushes get to free memory before commands are refused.
	shedTime = 3 * time.Second
	// staleAfter is how long the live heap may stay above targetPercent without a garbage collection before
	// Measure forces one. The live heap is measured only by a collection, and a process that has stopped
	// allocating does not collect by itself.
	staleAfter = time.Second
)

// Budget divides a memory budget among a node's caches. It measures the live heap instead of adding up
// estimates, and scales the caches to fit. The measurement therefore includes work in flight, the Raft log,
// the handlers' own data, and other nodes in the same process.
//
// Measure must be called from one goroutine. The other methods are safe for concurrent use.
type Budget struct {
	bytes  uint64 // 0 if there is no budget
	log    *slog.Logger
	shrunk atomic.Int64 // how many steps the caches have shrunk, from 0 (not at all) to 64 (emptied)

	cycle     uint64    // number of the last collection that was acted on
	collected time.Time // when that collection was noticed
	nextForce time.Time
	exhausted time.Time // when the caches were emptied; zero if they are in use
	warned    time.Time
}

// NewBudget returns a budget of the given size. With 0, it limits nothing.
func NewBudget(bytes uint64, log *slog.Logger) *Budget { return &Budget{bytes: bytes, log: log} }

// IdleBytes returns the memory that idle entities may use.
func (b *Budget) IdleBytes() int64 { return b.scaled(idleShare) }

// UnflushedBytes returns the memory that the unflushed data of all stores may use.
func (b *Budget) UnflushedBytes() int64 { return b.scaled(unflushedShare) }

// FilterBytes returns the memory that the Bloom filters of idempotency keys may use. The filters are
// expensive to reload, so their share shrinks only once the other caches have been emptied.
func (b *Budget) FilterBytes() int64 { return b.essential(filterShare) }

// WorkBytes returns the memory that the entities' work in progress may reserve.
func (b *Budget) WorkBytes() int64 { return b.essential(workShare) }

// essential returns a share that shrinks only once the caches have been emptied, and then to a quarter.
func (b *Budget) essential(share uint64) int64 {
	switch {
	case b.bytes == 0:
		return math.MaxInt64
	case b.Exhausted():
		return int64(b.bytes / share / 4)
	}
	return int64(b.bytes / share)
}

// CacheBytes estimates how much of the operating system's page cache is available to the shard files. By
// default the budget is half of the memory, so the page cache is about as large as the budget. The shard
// files share that cache with the Raft log, so the estimate is half of the budget.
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

// Pressure returns how far the caches have shrunk, from 0 (not at all) to 1 (emptied).
func (b *Budget) Pressure() float64 { return float64(b.shrunk.Load()) / full }

// Exhausted reports whether no memory is left for caches.
func (b *Budget) Exhausted() bool { return b.shrunk.Load() == full }

// Live returns the size of the live heap at the last collection, plus that of the stacks.
func (b *Budget) Live() int64 {
	live, _ := sample()
	return int64(live)
}

func sample() (live, cycle uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() + samples[1].Value.Uint64(), samples[2].Value.Uint64()
}

// Measure resizes the caches according to the size of the live heap. Call it a few times per second.
//
// It returns a number of bytes, which the caller compares with the budget to decide whether to refuse
// commands. That number is the size of the live heap, scaled up so that it equals the budget when the heap
// reaches refusePercent of the budget.
func (b *Budget) Measure() uint64 {
	now := time.Now()
	live, cycle := sample()
	if cycle == b.cycle && live > b.percent(targetPercent) && now.Sub(b.collected) >= staleAfter && now.After(b.nextForce) {
		runtime.GC()
		b.nextForce = now.Add(10 * time.Since(now)) // spend at most a tenth of the time on forced collections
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
		return min(used, b.bytes-1) // do not refuse commands while shrinking the caches may still help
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
