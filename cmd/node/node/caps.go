package node

import (
	"fmt"
	"log/slog"

	"writ/base/heap"
)

// Caps limits the resources that a node uses, in bytes. Zero means no cap. At a cap, the shards that the node
// leads refuse commands, but still answer reads. The node does not transfer its leaderships: another leader
// would accept the commands, and this node would still have to store them as a follower.
type Caps struct {
	// Memory is the budget for the Go heap and stacks of the whole process. The node sizes its
	// caches by it and shrinks them before it refuses anything. "writ serve" and "writ dev"
	// always set one. A program that calls [Start] itself should choose one, and also give it
	// to debug.SetMemoryLimit.
	Memory uint64
	// Disk limits the data in the shard files. Free pages do not count, because they are reused.
	Disk uint64
}

func (c Caps) check() error {
	if c.Memory != 0 && c.Memory < heap.MinBudget {
		return fmt.Errorf("the memory budget is %d MiB: it must be at least %d MiB", c.Memory>>20, heap.MinBudget>>20)
	}
	if limit := max(c.Memory, c.Disk); limit > 1<<60 {
		return fmt.Errorf("a cap of %d MiB is larger than any machine: use 0 for no cap", limit>>20)
	}
	return nil
}

// fitMemory lowers the default of Gateway.InFlightBytes to a sixteenth of the memory budget, but not below
// the size of one message. The fraction is small because a command is copied about eight times on its way to
// the store. With a higher limit, a burst of large commands could exhaust the budget between two measurements
// of the heap.
func (l *Limits) fitMemory(budget uint64, log *slog.Logger) {
	limit := max(int64(budget/16), int64(l.Gateway.Message))
	if budget > 0 && l.Gateway.InFlightBytes == DefaultLimits().Gateway.InFlightBytes && limit < l.Gateway.InFlightBytes {
		log.Debug("the memory budget lowers gateway.InFlightBytes", slog.Int64("bytes", limit))
		l.Gateway.InFlightBytes = limit
	}
}
