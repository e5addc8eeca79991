package sim_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"writ/actors/entity"
	"writ/persistence"
	"writ/persistence/consensus"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// splits stands for the meta group and the routers. It is guarded by world.mu.
type splits struct {
	// meta has the children of the splits that are finished.
	meta sharding.Map
	// maps has one more map for each seal. A router may have any of them.
	maps []sharding.Map
	// ordered shards prepare halves, sealing ones may be sealed, and led ones have had a leader.
	ordered, sealing, led [allShards]bool
	left                  int
}

func (w *world) meta() sharding.Map {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.splits.meta
}

func (w *world) newest() sharding.Map {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.splits.maps[len(w.splits.maps)-1]
}

// route is the map of one call: mostly the newest.
func (w *world) route(dice *rand.Rand) sharding.Map {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps := w.splits.maps
	if len(maps) > 1 && dice.IntN(6) == 0 {
		return maps[dice.IntN(len(maps))]
	}
	return maps[len(maps)-1]
}

// split orders a shard to split, and lets it be sealed a little later.
func (w *world) split(shard uint32) {
	delay := w.span(w.dice("splits"), 600*time.Millisecond)
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &w.splits
	if _, high := tree.Children(shard); s.left == 0 || high >= allShards || s.ordered[shard] || !s.meta.Has(shard) || w.placements[shard].moving() {
		return
	}
	s.left--
	s.ordered[shard] = true
	time.AfterFunc(delay, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		s.sealing[shard] = true
	})
}

// finishSplits puts children that have had leaders in their parents' place, and restarts the nodes
// that have missed their birth. It reports whether all splits are finished.
func (w *world) finishSplits() (done bool) {
	w.mu.Lock()
	s := &w.splits
	for _, shard := range s.meta.Shards() {
		if low, high := tree.Children(shard); s.ordered[shard] && s.led[low] && s.led[high] {
			s.meta = s.meta.Split(shard)
			w.tally["splits"]++
		}
	}
	live := s.meta.Shards()
	done = !slices.ContainsFunc(live, func(shard uint32) bool { return s.ordered[shard] })
	w.mu.Unlock()
	for _, n := range w.nodes {
		if rt, _ := n.process(); rt != nil && slices.ContainsFunc(live, func(shard uint32) bool { return n.peer(shard) == nil }) {
			n.crash()
			n.start()
		}
	}
	return done
}

// followMeta is what a starting node does about finished splits: it drops the parents, and starts
// without content the children that it lacks. Until then, a sealed parent stays and is asked.
func (n *node) followMeta() {
	w := n.world
	for _, shard := range w.meta().Shards() {
		if n.disk(shard) == nil {
			n.setDisk(shard, &disk{generation: 1})
			w.count("births missed")
		}
		for parent, ok := tree.Parent(shard); ok; parent, ok = tree.Parent(parent) {
			n.setDisk(parent, nil)
			if err := os.RemoveAll(n.path(int(parent))); err != nil {
				w.fail("%v", err)
			}
		}
	}
}

// halves is a replica's part in the split of its shard. A crash loses it.
type halves struct {
	prepared *persistence.Split
	// proposed is the leadership that has a seal on its way.
	proposed *leadership
	bearing  bool
}

func (p *peer) children() (children [2]persistence.Child) {
	low, _ := tree.Children(p.shard)
	for i := range children {
		shard := low + uint32(i)
		children[i] = persistence.Child{
			Shard: shard, Range: tree.Range(shard), Generation: 1, Path: p.node.path(int(shard)) + ".half",
			Configuration: firstPlacement().committed.Encode(),
		}
	}
	return children
}

// prepare makes the next step toward the seal. The leader does not wait for any halves, so some
// replicas make theirs only after the seal.
func (p *peer) prepare() {
	w := p.world
	w.mu.Lock()
	ordered, sealing := w.splits.ordered[p.shard], w.splits.sealing[p.shard]
	w.mu.Unlock()
	p.sealed()
	if !ordered || p.halves.bearing {
		return
	}
	if p.halves.prepared == nil && p.dice.IntN(12) == 0 {
		p.halve()
	}
	if l := p.leadership; sealing && l != nil && p.halves.proposed != l {
		p.halves.proposed = l
		l.Propose(&recordv1.Record{Body: &recordv1.Record_Seal{Seal: persistence.SealOf(p.children())}}, func(error) {
			p.after(beat, func() { p.halves.proposed = nil })
		})
	}
}

func (p *peer) halve() {
	children := p.children()
	err := errors.Join(os.RemoveAll(children[0].Path), os.RemoveAll(children[1].Path))
	if err == nil {
		p.halves.prepared, err = p.store.BeginSplit(children)
	}
	if err == nil {
		err = p.halves.prepared.Copy(context.Background(), func() error { return nil })
	}
	if err != nil {
		panic(err)
	}
}

// sealed ends the leadership of a sealed replica, and has it create the children that its node lacks.
func (p *peer) sealed() {
	if p.store.Seal() == nil || p.halves.bearing {
		return
	}
	p.halves.bearing = true
	w, children := p.world, p.children()
	w.mu.Lock()
	if newest := w.splits.maps[len(w.splits.maps)-1]; newest.Has(p.shard) {
		w.splits.maps = append(w.splits.maps, newest.Split(p.shard))
		w.hint[children[0].Shard], w.hint[children[1].Shard] = w.hint[p.shard], w.hint[p.shard]
	}
	w.mu.Unlock()
	step := func() time.Duration { // sometimes long enough for a crash, or for the children to overtake the parent
		return p.chance([]time.Duration{5, 5, 30, 400}[p.dice.IntN(4)] * time.Millisecond)
	}
	if l := p.leadership; l != nil {
		p.after(step(), func() { l.end(entity.Errorf(entity.NotExecuted, "the shard has split")) })
	}
	if p.node.disk(children[0].Shard) != nil && p.node.disk(children[1].Shard) != nil {
		return
	}
	p.after(step(), func() {
		if p.halves.prepared == nil {
			w.count("halves made after the seal")
			p.halve()
		} else {
			w.count("halves made before the seal")
		}
		if err := p.halves.prepared.Finish(children); err != nil {
			panic(err)
		}
		p.createChild(children[0])
		p.after(step(), func() { p.createChild(children[1]) })
	})
}

// createChild seeds a child's log, puts its half in place and starts its group.
func (p *peer) createChild(child persistence.Child) {
	n, seal := p.node, p.store.Seal()
	if n.disk(child.Shard) != nil {
		return
	}
	d := &disk{generation: 1}
	d.change(func(log *logState) {
		log.vote, log.installed[0] = consensus.Vote{Term: seal.GetTerm() + 1}, seal.GetIndex()+1
	})
	d.sync(1)
	if err := os.Rename(child.Path, n.path(int(child.Shard))); err != nil {
		panic(err)
	}
	n.setDisk(child.Shard, d)
	q := n.openPeer(child.Shard, p.closed)
	if q == nil {
		return
	}
	q.ledger().born(q)
	p.world.note("n%d bears shard %d", n.number, child.Shard)
	n.mu.Lock()
	up, rt := n.up, n.rt
	if up {
		n.peers[child.Shard] = q
	}
	n.mu.Unlock()
	if !up {
		if err := q.store.Close(); err != nil {
			q.fail("close: %v", err)
		}
		return
	}
	if err := rt.Open(child.Shard, q.store); err != nil {
		q.fail("%v", err)
	}
	if p.leads != 0 {
		q.do(q.core.Campaign)
	}
	go q.run()
}
