package main

import (
	"math/rand/v2"
	"runtime"
	"slices"
)

// probe measures the speed of the machine with a fixed task that has nothing to do with Writ. On a
// shared host that speed changes over minutes, which would look like a change in the node.
type probe struct{ table []uint32 }

func newProbe() probe {
	table := make([]uint32, 16<<20) // larger than the CPU's caches
	for i := range table {
		table[i] = rand.Uint32()
	}
	return probe{table}
}

// speed is how often the task runs per second of CPU time, so waiting for a core does not count.
// The task takes a few milliseconds: it gathers scattered numbers and sorts them.
func (p probe) speed() float64 {
	gathered := make([]uint32, 1<<15)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	began, last := threadTime(), rand.Uint32()
	for i := range gathered {
		last = p.table[(int(last)+i)%len(p.table)]
		gathered[i] = last
	}
	slices.Sort(gathered)
	return 1 / (threadTime() - began).Seconds()
}
