package node

import "fmt"

// Caps bound what a node uses, in bytes; 0 is no cap. At a cap the shards that it leads
// refuse commands, and still answer reads. It keeps its leaderships: as a follower it would
// have to store whatever others accept.
type Caps struct {
	// Memory is for the Go heap and stacks of the whole process. A program that calls
	// [Start] itself should also give it to debug.SetMemoryLimit.
	Memory uint64
	// Disk is for the content of the shard files. Their free pages do not count: files
	// never shrink, so the node would never recover.
	Disk uint64
}

// memoryCapMin leaves room beside the buffers of the log, which a node never frees.
const memoryCapMin = 256 << 20

func (c Caps) check() error {
	if c.Memory != 0 && c.Memory < memoryCapMin {
		return fmt.Errorf("memory max is %d MiB: the minimum is %d MiB, or 0 for no cap", c.Memory>>20, memoryCapMin>>20)
	}
	if most := max(c.Memory, c.Disk); most > 1<<60 {
		return fmt.Errorf("a cap of %d MiB is larger than any machine: use 0 for no cap", most>>20)
	}
	return nil
}
