package heap

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// MinBudget leaves room beside the buffers of the Raft log, which a node never frees.
const MinBudget = 128 << 20

// Limit is a memory budget with its origin.
type Limit struct {
	Bytes uint64
	// Source names what decided it, for the log.
	Source string
}

// SetLimit decides the memory budget of the process and has Go's collector keep under it.
// requested is the operator's choice, or 0. Call it before [SetFloor].
func SetLimit(requested uint64) Limit {
	now, _ := goLimit()
	l := derive(requested, now, orNone(memlimit.FromCgroup), orNone(memlimit.FromSystem))
	if MinBudget <= l.Bytes && l.Bytes < now { // a node refuses to start with less
		debug.SetMemoryLimit(int64(l.Bytes))
	}
	return l
}

func orNone(limit memlimit.Provider) uint64 {
	bytes, err := limit()
	if err != nil {
		return 0
	}
	return bytes
}

// derive chooses a budget. Each argument is 0, or math.MaxInt64 for Go's, if it is not set.
func derive(requested, goLimit, container, machine uint64) Limit {
	const unknownMemory = 4 << 30
	total, of := machine, "the machine's memory"
	switch {
	case container > 0 && (machine == 0 || container < machine):
		total, of = container, "the container's memory limit"
	case machine == 0:
		total, of = unknownMemory, "an assumed 4 GiB"
	}
	l := Limit{requested, "--memory-max-mb"}
	if goLimit > 0 && goLimit < math.MaxInt64 && (requested == 0 || goLimit < requested) {
		l = Limit{max(goLimit, MinBudget), "GOMEMLIMIT"}
	}
	// The page cache of the shard files counts against a container's limit too, and a node
	// whose files are not cached reads the disk for every command.
	if l.Bytes == 0 {
		return Limit{max(total/2, MinBudget), "half of " + of}
	}
	if most := max(total-total/4, MinBudget); l.Bytes > most && (machine > 0 || container > 0) {
		return Limit{most, "three quarters of " + of + ", which is less than " + l.Source}
	}
	return l
}

func goLimit() (uint64, error) { return uint64(debug.SetMemoryLimit(-1)), nil }
