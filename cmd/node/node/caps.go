package node

import (
	"fmt"
	"log/slog"

	"writ/internal/platform/heap"
)

// Caps bound what a node uses, in bytes; 0 is no cap. At a cap the shards that it leads
// refuse commands, and still answer reads. It keeps its leaderships: as a follower it would
// have to store whatever others accept.
type Caps struct {
	// Memory is the budget for the Go heap and stacks of the whole process. The node sizes its
	// caches by it and shrinks them before it refuses anything. "writ serve" and "writ dev"
	// always set one. A program that calls [Start] itself should choose one, and also give it
	// to debug.SetMemoryLimit.
	Memory uint64
	// Disk is for the content of the shard files. Their free pages do not count, since they
	// are used again.
	Disk uint64
}

func (c Caps) check() error {
	if c.Memory != 0 && c.Memory < heap.MinBudget {
		return fmt.Errorf("the memory budget is %d MiB: it must be at least %d MiB", c.Memory>>20, heap.MinBudget>>20)
	}
	if most := max(c.Memory, c.Disk); most > 1<<60 {
		return fmt.Errorf("a cap of %d MiB is larger than any machine: use 0 for no cap", most>>20)
	}
	return nil
}

// fitMemory lowers the default for the bytes of calls in progress to what a budget can hold. A
// command exists about eight times on its way (request, message, record, entry, log, store), and
// a burst of large ones arrives faster than the heap can be measured.
func (l *Limits) fitMemory(budget uint64, log *slog.Logger) {
	most := max(int64(budget/16), int64(l.Gateway.Message))
	if budget > 0 && l.Gateway.InFlightBytes == DefaultLimits().Gateway.InFlightBytes && most < l.Gateway.InFlightBytes {
		log.Debug("the memory budget lowers gateway.InFlightBytes", slog.Int64("bytes", most))
		l.Gateway.InFlightBytes = most
	}
}
