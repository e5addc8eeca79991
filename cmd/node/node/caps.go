package node

import (
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"writ/actors/entity"
	"writ/internal/platform/caps"
	"writ/internal/platform/heap"
)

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
		return fmt.Errorf("memory max is %d MiB: the least is %d MiB; 0 is no cap", c.Memory>>20, memoryCapMin>>20)
	}
	if most := max(c.Memory, c.Disk); most > 1<<60 {
		return fmt.Errorf("a cap of %d MiB is beyond every machine: 0 is no cap", most>>20)
	}
	return nil
}

type nodeCaps struct{ memory, disk *caps.Cap }

func (n *Node) openCaps(registry *prometheus.Registry) {
	n.caps = nodeCaps{
		memory: &caps.Cap{Name: "memory-max-mb", Max: n.cfg.Caps.Memory, Measure: new(heap.Need).Measure},
		disk:   &caps.Cap{Name: "disk-max-mb", Max: n.cfg.Caps.Disk, Measure: n.storedBytes},
	}
	for label, c := range map[string]*caps.Cap{"memory": n.caps.memory, "disk": n.caps.disk} {
		gauge := func(name, help string, value func() float64) {
			registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help, ConstLabels: prometheus.Labels{"cap": label}}, value))
		}
		gauge("writ_cap_bytes", "A cap of this node; 0 if none is set.", func() float64 { return float64(c.Max) })
		gauge("writ_cap_used_bytes", "What counts towards a cap that is set.", func() float64 { return float64(c.Used()) })
		gauge("writ_cap_reached", "1 while commands are refused because of a cap.", func() float64 { return boolToFloat(c.Reached()) })
	}
}

// storedBytes is what the shard files hold, and what is on its way into them.
func (n *Node) storedBytes(bool) (sum uint64) {
	p := n.parts()
	if p == nil {
		return 0
	}
	for _, r := range p.host.Replicas() {
		if store := r.Store(); store != nil {
			_, live := store.FileBytes()
			sum += uint64(max(0, live+store.UnflushedBytes()))
		}
	}
	return sum
}

// capped refuses commands at either cap.
func (p *parts) capped() error {
	if err := p.refuseAt(p.caps.memory); err != nil {
		return err
	}
	return p.refuseAt(p.caps.disk)
}

func (p *parts) refuseAt(c *caps.Cap) error {
	if c == nil || !c.Reached() {
		return nil
	}
	return entity.Overload(c.Name, int64(c.Max>>20), "node %s has reached its cap, and uses %d MiB", p.node, c.Used()>>20).Retry(time.Second)
}
