package sharding

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
)

// tolerance sets the margin within which two hosts count as balanced, because weights are only estimates.
// Each replica weighs BaseWeight, plus an extra weight for its size and load. The margin is 1/16 of the
// heavier host's total extra weight. If all shards are empty and idle, the margin is 0, and the numbers of
// replicas are balanced exactly.
const tolerance = 16

// exceeds reports whether a host with the load b should give a replica or leadership of the given weight to a
// host with the load "other". It should if it is heavier by more than that weight plus a margin (see
// tolerance). Every such move lowers the sum of the hosts' squared weights, so balancing terminates.
func (b burden) exceeds(other burden, weight int64) bool {
	return b.weight-other.weight > weight+(b.weight-b.count*BaseWeight)/tolerance
}

// spreadZones yields changes that spread each shard's replicas more evenly over the zones.
func (p *planner) spreadZones(yield func(*shard, Change) bool) {
	if !p.mayRebalance() {
		return
	}
	for _, s := range p.shards {
		if !p.mayMove(s) {
			continue
		}
		if from, to := p.betterZone(s); to != nil && p.free(to) && !yield(s, p.swapped(s, from, to, fmt.Sprintf("zones: from %s to %s", from.Node, to.Name))) {
			return
		}
	}
}

// betterZone finds a replica that could move to a zone with fewer of the shard's replicas, and a host for it
// there. It prefers the replica on the heaviest host.
func (p *planner) betterZone(s *shard) (from member, to *host) {
	for _, m := range s.members {
		others := inZone(s.members, m.host.zone) - 1
		emptier := func(zone int) bool { return inZone(s.members, zone) < others }
		if others == 0 || !m.healthy || !slices.ContainsFunc(p.zones, emptier) || to != nil && m.host.replicas.weight <= from.host.replicas.weight {
			continue
		}
		if h := p.best(s, without(s.members, m), func(h *host) bool { return emptier(h.zone) }); h != nil {
			from, to = m, h
		}
	}
	return from, to
}

// spreadLoad moves replicas from heavy hosts to light ones. It starts with the largest differences, so that a
// new node gets its share in few moves.
func (p *planner) spreadLoad(yield func(*shard, Change) bool) {
	if !p.mayRebalance() {
		return
	}
	// widest is the largest weight difference among the pairs of hosts seen so far. A pair counts only if a
	// replica could move between its hosts, now or after other moves have finished.
	widest := int64(0)
	for _, pair := range p.imbalances() {
		from, to := pair.from, pair.to
		switch free := p.free(from) && p.free(to); {
		case 2*pair.gap < widest:
			// Stop, because the remaining pairs of hosts differ in weight by less than half as much as the
			// most unequal pair that has a possible move. Moves between the more unequal pairs may balance
			// them too.
			return
		case pair.gap != from.replicas.weight-to.replicas.weight, widest > 0 && !free:
			continue
		}
		s, m, possible := p.movable(from, to)
		if possible {
			widest = max(widest, pair.gap)
		}
		if s != nil && p.free(to) && !yield(s, p.swapped(s, m, to, fmt.Sprintf("load: from %s to %s", from.Name, to.Name))) {
			return
		}
	}
}

type imbalance struct {
	from, to *host
	gap      int64
}

func (p *planner) imbalances() (found []imbalance) {
	for _, from := range p.usable {
		for _, to := range p.usable {
			if from.replicas.exceeds(to.replicas, BaseWeight) {
				found = append(found, imbalance{from, to, from.replicas.weight - to.replicas.weight})
			}
		}
	}
	slices.SortStableFunc(found, func(a, b imbalance) int { return cmp.Compare(b.gap, a.gap) })
	return found
}

// movable picks a replica that can move now from the first host to the second, and returns it with its shard.
// It skips moves that would worsen the spread over zones. It prefers the move that leaves the smallest weight
// difference between the two hosts. On a tie, it prefers a shard whose preferred leader is not the first
// host, and then the shard with the highest rendezvous hash for the second host. The result "possible" is
// true if any replica could move, even if it must first wait for other moves.
func (p *planner) movable(from, to *host) (best *shard, replica member, possible bool) {
	gap := from.replicas.weight - to.replicas.weight
	rest := func(s *shard) int64 { return max(gap-2*s.weight, 2*s.weight-gap) }
	for _, s := range from.shards {
		if s.phase != Settled || !s.relieves(from, to) {
			continue
		}
		i := slices.IndexFunc(s.members, func(m member) bool { return m.host == from && m.healthy })
		if i < 0 {
			continue
		}
		possible = true
		if p.mayMove(s) && (best == nil || cmp.Or(
			cmp.Compare(rest(s), rest(best)),
			compareBool(s.Preferred == from.Name, best.Preferred == from.Name),
			cmp.Compare(score(best.Shard, to.Name), score(s.Shard, to.Name)),
		) < 0) {
			best, replica = s, s.members[i]
		}
	}
	return best, replica, possible
}

// accepts reports whether the shard's replica on one host can move to another without worsening the spread
// over zones.
func (s *shard) accepts(from, to *host) bool {
	surplus := 0 // the replicas in the zone of "from", minus those in the zone of "to"
	for i := range s.members {
		switch h := s.members[i].host; {
		case h == to:
			return false
		case h.zone == from.zone:
			surplus++
		case h.zone == to.zone:
			surplus--
		}
	}
	return from.zone == to.zone || surplus > 0
}

// relieves reports whether the shard's replica can move from one host to the other (see shard.accepts), and
// whether that would improve the balance of their weights.
func (s *shard) relieves(from, to *host) bool {
	return from.replicas.exceeds(to.replicas, s.weight) && s.accepts(from, to)
}

// mayRebalance reports whether moves that only improve the balance may start. Repairs come first, so it
// returns false while a shard has no leader, or lacks a healthy replica that some node could hold. It also
// returns false if the number of moving shards has reached MaxMoving.
func (p *planner) mayRebalance() bool {
	return p.moving < max(p.MaxMoving, 1) && !slices.ContainsFunc(p.shards, func(s *shard) bool {
		return s.phase == Leaderless || s.phase == Unformed || s.healthy() < p.Replication && s.healthy() < p.attainable(s)
	})
}

// attainable returns the number of nodes that could hold a replica of the shard, including dead nodes.
func (p *planner) attainable(s *shard) (n int) {
	for _, h := range p.hosts {
		if h.listed && (!h.Draining || holds(s.members, h)) {
			n++
		}
	}
	return n
}

// spreadLeaders transfers preferred leaderships from heavy hosts to light ones.
func (p *planner) spreadLeaders(yield func(*shard, Change) bool) {
	for {
		s, to := p.nextTransfer()
		if s == nil || !yield(s, ledBy(s, to, fmt.Sprintf("leaders: from %s to %s", s.Preferred, to.Name))) {
			return
		}
	}
}

func (p *planner) nextTransfer() (*shard, *host) {
	sources := slices.Clone(p.usable)
	slices.SortStableFunc(sources, func(a, b *host) int { return cmp.Compare(b.leads.weight, a.leads.weight) })
	// All calls of lastHop share the set of visited hosts. The hosts that could give up a leadership
	// (sources) are tried heaviest first. A host that is too heavy to take a leadership from one source is
	// also too heavy to take one from a lighter source, so it need not be visited again.
	seen := map[*host]bool{}
	for _, source := range sources {
		if seen[source] || !source.leads.exceeds(sources[len(sources)-1].leads, BaseWeight) {
			continue
		}
		if s, to := p.lastHop(source, seen); s != nil {
			return s, to
		}
	}
	return nil, nil
}

// lastHop finds a leadership transfer that helps the host "source" to lead fewer shards, and returns the
// shard and its new leader. It searches breadth first for the nearest host that is light enough to lead one
// more shard. That host may be reachable only through a chain, in which each host passes one leadership to
// the next. lastHop returns the last transfer of the chain, because making that one first keeps the hosts in
// between from becoming overloaded.
//
// If some shards weigh more on their leaders than others, lastHop considers only direct transfers, because a
// host in the middle of a chain would gain a different weight than it gives up.
func (p *planner) lastHop(source *host, seen map[*host]bool) (*shard, *host) {
	seen[source] = true
	for queue := []*host{source}; len(queue) > 0; queue = queue[1:] {
		for _, s := range queue[0].shards {
			if s.preferred != queue[0] || s.phase == Splitting {
				continue
			}
			if to := p.leader(s.Shard, s.members); source.leads.exceeds(to.leads, s.leadWeight) {
				return s, to
			}
			for _, m := range s.members {
				if m.mayLead() && !p.weighted && !seen[m.host] {
					seen[m.host] = true
					queue = append(queue, m.host)
				}
			}
		}
	}
	return nil, nil
}

// even balances zones, load and leaders, and forms copysets, until nothing is left to improve. It does not wait
// for any move to finish, so it must be used only on an initial placement, whose replicas do not exist yet.
func (p *planner) even() {
	for changed := true; changed; {
		changed = false
		for _, stage := range []iter.Seq2[*shard, Change]{p.spreadZones, p.spreadLoad, p.regroup, p.spreadLeaders} {
			for s, change := range stage {
				p.set(s, change.Placement)
				changed = true
			}
		}
	}
}
