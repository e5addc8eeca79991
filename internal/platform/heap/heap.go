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
	// share is the part of the process's memory that the floor may take.
	share = 4
	// goPercent and goMinimum are Go's own GOGC and its least heap, which it scales by GOGC.
	goPercent = 100
	goMinimum = 4 << 20
	// maxHeadroom bounds the garbage that is tolerated beyond what Go would.
	maxHeadroom = 512 << 20
)

var once sync.Once //nolint:gochecknoglobals // a process has one collector

// SetFloor has the heap collected no sooner than at floor bytes, or at a quarter of what
// GOMEMLIMIT, the cgroup or the machine allows if that is less. With a floor of 0, or
// GOGC in the environment, it does nothing. Only the first call of a process counts.
func SetFloor(floor uint64) {
	once.Do(func() {
		if floor > 0 && os.Getenv("GOGC") == "" {
			keep(within(floor, goLimit, memlimit.FromCgroup, memlimit.FromSystem))
		}
	})
}

// within lowers the floor to its share of each limit that there is.
func within(floor uint64, limits ...memlimit.Provider) uint64 {
	for _, limit := range limits {
		if bytes, err := limit(); err == nil {
			floor = min(floor, bytes/share)
		}
	}
	return floor
}

// keep aims the next collection at its goal, and does so again after each one: a
// percentage that suits a small heap would multiply a large one.
func keep(floor uint64) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(samples)
	live := samples[0].Value.Uint64()
	limit, _ := goLimit()
	debug.SetGCPercent(percent(goal(floor, live, limit), live, samples[1].Value.Uint64()+samples[2].Value.Uint64()))
	runtime.AddCleanup(new(*byte), keep, floor) // a pointer, since tiny objects without one are freed in groups
}

// goal is the heap size at which to collect: four times the live heap, as far as that is cheap.
// It stays clear of the limit, near which Go returns pages to the system only to fault them in again.
func goal(floor, live, limit uint64) uint64 {
	return max(floor, min(live+min(3*live, maxHeadroom), limit-limit/4))
}

// percent solves Go's formula, goal = live + (live + roots) · percent / 100. The result is
// never below Go's default.
func percent(goal, live, roots uint64) int {
	if live >= goal {
		return goPercent
	}
	return int(max(goPercent, (goal-live)*100/max(live+roots, goMinimum)))
}
