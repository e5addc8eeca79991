package heap

import (
	"math"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// MinBudget is the smallest memory budget. It must exceed the size of the Raft log's buffers, which a node
// never frees.
const MinBudget = 128 << 20

// Limit is a memory budget and its origin.
type Limit struct {
	Bytes uint64
	// Source describes where the budget came from, for the log.
	Source string
}

// SetLimit derives the memory budget of the process, and sets it as the garbage collector's memory limit. The
// argument is the budget that the operator has configured, or 0. Call SetLimit before [SetFloor].
func SetLimit(requested uint64) Limit {
	now, _ := goLimit()
	l := derive(requested, now, orNone(memlimit.FromCgroup), orNone(memlimit.FromSystem))
	// Do not apply a budget below MinBudget, because the node refuses to start with it anyway.
	if MinBudget <= l.Bytes && l.Bytes < now {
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

// derive chooses the memory budget of the process. Its arguments are the configured budget, GOMEMLIMIT, the
// container's memory limit and the machine's memory. Each is 0 if it is not set or not known. An unset
// GOMEMLIMIT may also be math.MaxInt64.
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
	// Leave memory for the page cache, which also counts against a container's limit. A node whose shard
	// files are not cached reads the disk for every command.
	if l.Bytes == 0 {
		return Limit{max(total/2, MinBudget), "half of " + of}
	}
	if highest := max(total-total/4, MinBudget); l.Bytes > highest && (machine > 0 || container > 0) {
		return Limit{highest, "three quarters of " + of + ", which is less than " + l.Source}
	}
	return l
}

func goLimit() (uint64, error) { return uint64(debug.SetMemoryLimit(-1)), nil }
