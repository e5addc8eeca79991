package sim_test

import (
	"os"
	"slices"
	"time"

	"writ/persistence/consensus"
	"writ/sharding"
)

// placement is which replicas a shard should have, and which it has. A move gives a node
// a new generation, with an empty disk, in the place of its replica.
type placement struct {
	wanted    [nodes]sharding.Server
	committed consensus.Configuration
}

func firstPlacement() (p placement) {
	for n := range nodes {
		p.wanted[n] = server(n, 1)
	}
	p.committed.Voters = slices.Clone(p.wanted[:])
	return p
}

func (p placement) moving() bool {
	return slices.ContainsFunc(p.wanted[:], func(s sharding.Server) bool { return !p.committed.Votes(s) })
}

func (w *world) placement(shard uint32) placement {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.placements[shard]
}

func (w *world) configured(shard uint32, c consensus.Configuration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c.Index > w.placements[shard].committed.Index {
		w.placements[shard].committed = c
	}
}

// move begins a move, unless the shard has one or is part of a split.
func (w *world) move(n int, shard uint32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p := &w.placements[shard]; !p.moving() && w.splits.meta.Has(shard) && !w.splits.ordered[shard] {
		p.wanted[n].Generation++
		w.tally["moves"]++
	}
}

// reconcile makes a leader's next step of a move. What is refused is tried again.
func (p *peer) reconcile() {
	now := p.core.Configuration()
	for n, s := range p.world.placement(p.shard).wanted {
		switch old := server(n, s.Generation-1); {
		case old == p.self():
			_ = p.core.HandOver("")
		case now.Has(old):
			p.core.Change(now.Index, now.Without(old), nil)
		case !now.Has(s):
			p.core.Change(now.Index, now.WithLearner(s), nil)
		case !now.Votes(s) && p.dice.IntN(8) == 0:
			p.core.Change(now.Index, now.WithVoter(s), nil)
		}
	}
}

// replace restarts the nodes with a replica that its group has removed, and gives them an
// empty one. It reports whether all moves and splits are done.
func (w *world) replace() (done bool) {
	done = w.finishSplits()
	for _, s := range w.meta().Shards() {
		p := w.placement(s)
		done = done && !p.moving()
		for i, n := range w.nodes {
			if n.disk(s) == nil {
				continue // it is down, and will get an empty one
			}
			if own := server(i, n.disk(s).generation); own != p.wanted[i] && !p.committed.Has(own) && w.whole() {
				n.crash()
				n.setDisk(s, &disk{generation: p.wanted[i].Generation})
				if err := os.Remove(n.path(int(s))); err != nil {
					w.fail("%v", err)
				}
				n.start()
			}
		}
	}
	return done
}

func (w *world) finishMoves() {
	for began := time.Now(); w.whole() && !w.replace(); pause(2 * beat) {
		if time.Since(began) > timeout {
			w.fail("a move or a split does not end")
			return
		}
	}
}
