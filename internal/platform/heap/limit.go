package heap

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Limit has Go keep the process's memory under so many bytes, unless GOMEMLIMIT is lower.
// With 0 it does nothing. Call it before [SetFloor], which stays within it.
func Limit(bytes uint64) {
	if now, _ := goLimit(); bytes > 0 && bytes < now {
		debug.SetMemoryLimit(int64(bytes))
	}
}

// Need measures the memory that the process cannot do without.
type Need struct{ next time.Time }

// Measure gives the live heap and the stacks, and half as much again: with less room the
// collector would run all the time. The figure is that of the last collection, and a process
// that refuses work makes none. So with fresh it collects, for a tenth of its time at most.
func (n *Need) Measure(fresh bool) uint64 {
	if began := time.Now(); fresh && began.After(n.next) {
		runtime.GC()
		n.next = began.Add(10 * time.Since(began))
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	live := samples[0].Value.Uint64() + samples[1].Value.Uint64()
	return live + live/2
}
