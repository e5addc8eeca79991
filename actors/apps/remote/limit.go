package remote

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

const (
	// MaxWorkers is the maximum number of workers that are connected to one node.
	MaxWorkers = 2048
	// minWorkers is the lowest limit that a lack of connections leads to.
	minWorkers = 256
	// limitListed is how long the limit is listed as a problem after it has refused a worker, which keeps trying.
	limitListed = 30 * time.Second
)

// WorkerLimit returns how many of a node's HTTP connections its workers may have. They get half, so that they
// cannot lock out clients, or another app's worker that would take one of their places.
func WorkerLimit(connections int) int { return min(max(connections/2, minWorkers), MaxWorkers) }

// makePlace returns an error unless a new worker fits. At the limit, it ends a connection of the app that has the
// most, if that makes the shares more equal. The caller holds the pool's mutex.
func (p *Pool) makePlace(c *conn) error {
	if len(p.conns) < p.cfg.MaxWorkers {
		return nil
	}
	// The apps that are not deployed have one share together, or invented names could displace all workers.
	shareOf := func(c *conn) string {
		if p.cfg.Current != nil && p.cfg.Current(c.App) == "" {
			return ""
		}
		return c.App
	}
	counts, largest := map[string]int{}, ""
	for _, other := range p.conns {
		share := shareOf(other)
		counts[share]++
		if counts[share] > counts[largest] {
			largest = share
		}
	}
	p.fullAt = time.Now()
	p.full = fmt.Errorf("the node has %d workers, which is the limit, and %d of them belong to %s: run fewer",
		len(p.conns), counts[largest], cmp.Or(largest, "apps that are not deployed"))
	if counts[largest] <= counts[shareOf(c)]+1 {
		return p.full
	}
	candidates := slices.DeleteFunc(slices.Clone(p.conns), func(other *conn) bool { return shareOf(other) != largest })
	slices.MinFunc(candidates, p.compareNeed).end(p.full)
	return nil
}

// compareNeed orders workers by the harm that their loss does. A running function would be in doubt, and a task
// would be repeated.
func (p *Pool) compareNeed(a, b *conn) int {
	current := map[bool]int{true: 1}
	return cmp.Or(len(a.calls)-len(b.calls), current[p.IsCurrent(&a.Worker)]-current[p.IsCurrent(&b.Worker)], a.Waiting-b.Waiting, cmp.Compare(b.id, a.id))
}

// limitProblems lists the limit of workers if it has recently refused one. The caller holds the pool's mutex.
func (p *Pool) limitProblems() []*writv1.Problem {
	if p.full == nil || time.Since(p.fullAt) > limitListed {
		return nil
	}
	return []*writv1.Problem{problem.New(problem.LimitReached, &writv1.Subject{Node: p.cfg.Node}, "a worker was refused: %v", p.full)}
}
