package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

const (
	// share is the divisor that limits [SetFloor]: the heap floor is at most a quarter of the process's
	// memory limit.
	share = 4
	// goPercent is Go's default GOGC, and goMinimum is its minimum heap size at that setting.
	goPercent = 100
	goMinimum = 4 << 20
	// maxHeadroom limits how far the heap may grow beyond its live data before the next collection (see
	// goal).
	maxHeadroom = 512 << 20
)

var once sync.Once //nolint:gochecknoglobals // a process has one collector

// SetFloor delays garbage collection until the heap reaches floor bytes. The floor is capped at a quarter of
// the smallest of GOMEMLIMIT, the cgroup's limit and the machine's memory. SetFloor does nothing if floor is 0
// or GOGC is set. Only the first call in a process has an effect.
func SetFloor(floor uint64) {
	once.Do(func() {
		if floor > 0 && os.Getenv("GOGC") == "" {
			keep(within(floor, goLimit, memlimit.FromCgroup, memlimit.FromSystem))
		}
	})
}

// within returns the given heap size, reduced to at most a quarter of the smallest memory limit. It ignores
// limits that are not set.
func within(floor uint64, limits ...memlimit.Provider) uint64 {
	for _, limit := range limits {
		if bytes, err := limit(); err == nil {
			floor = min(floor, bytes/share)
		}
	}
	return floor
}

// keep sets the GC percentage so that the next collection starts at the target heap size (see goal). It runs
// again after each collection, because a percentage that suits a small heap would let a large one grow too
// much.
func keep(floor uint64) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"},
	}
	metrics.Read(samples)
	live := samples[0].Value.Uint64()
	scanned := min(live, samples[1].Value.Uint64()) // it includes what was allocated since the collection
	roots := samples[2].Value.Uint64() + samples[3].Value.Uint64()
	limit, _ := goLimit()
	debug.SetGCPercent(percent(goal(floor, live, scanned+roots, limit), live, roots))
	// Call this function again after the next collection, by attaching it as a cleanup to an unreachable
	// object. The object holds a pointer because Go batches tiny objects without pointers, and might free
	// them much later.
	runtime.AddCleanup(new(*byte), keep, floor)
}

// goal returns the heap size at which to collect. The headroom above the live heap is three times the bytes
// that a collection scans, because buffers without pointers cost it nothing. It is at most maxHeadroom. The goal is
// at most three quarters of the memory limit, because near the limit Go keeps returning pages to the system and
// faulting them in again. It is never less than floor.
func goal(floor, live, scanned, limit uint64) uint64 {
	return max(floor, min(live+min(3*scanned, maxHeadroom), limit-limit/4))
}

// percent returns the GC percentage at which Go starts a collection at the given target heap size. It solves
// Go's formula, goal = live + (live + roots) · percent / 100. The result is never below Go's default.
func percent(goal, live, roots uint64) int {
	if live >= goal {
		return goPercent
	}
	return int(max(goPercent, (goal-live)*100/max(live+roots, goMinimum)))
}
