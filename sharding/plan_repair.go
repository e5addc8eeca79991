package sharding

import (
	"cmp"
	"fmt"
	"slices"
)

// replaceLost yields changes that replace lost replicas: those that are broken, or whose node is dead,
// removed or replaced. If no node can take a substitute, a replica on a dead node stays in the placement,
// because the node may return. A replica on a node that is permanently gone is dropped even without a
// substitute.
func (p *planner) replaceLost(yield func(*shard, Change) bool) {
	for _, s := range p.byUrgency(func(s *shard) bool { return s.healthy() < len(s.members) }) {
		// A shard that is already moving is repaired regardless of the limits on starting new moves.
		if s.phase != Moving && !p.mayMove(s) {
			continue
		}
		if change, ok := p.repair(s); ok && !yield(s, change) {
			return
		}
	}
}

func (p *planner) repair(s *shard) (Change, bool) {
	lost := slices.DeleteFunc(slices.Clone(s.members), func(m member) bool { return m.healthy })
	// Start with the replicas that can never return.
	slices.SortStableFunc(lost, func(a, b member) int {
		return cmp.Or(compareBool(a.registered, b.registered), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Generation, b.Generation))
	})
	for _, m := range lost {
		keep := without(s.members, m)
		if s.healthy() >= max(p.Replication, 1) {
			return p.change(s, keep, "removing a surplus lost replica on "+m.Node), true
		}
		if h := p.substitute(s, keep, m); h != nil {
			return p.swapped(s, m, h, fmt.Sprintf("replica on %s is lost: replaced on %s", m.Node, h.Name)), p.free(h)
		}
		if !m.registered && len(keep) > 0 {
			return p.change(s, keep, fmt.Sprintf("node %s#%s is gone and no other node can take its replica", m.Node, m.Incarnation)), true
		}
	}
	return Change{}, false
}

// substitute finds the host for the replacement of a lost replica. A broken replica is replaced on its own
// node if that node is usable.
func (p *planner) substitute(s *shard, keep []member, lost member) *host {
	if lost.registered && lost.host.usable && !holds(keep, lost.host) {
		return lost.host
	}
	return p.best(s, keep, nil)
}

// addMissing yields changes that add one replica to each shard whose replica count is below the replication
// factor.
func (p *planner) addMissing(yield func(*shard, Change) bool) {
	for _, s := range p.byUrgency(func(s *shard) bool { return len(s.members) < p.Replication }) {
		if !p.mayMove(s) {
			continue
		}
		if h := p.best(s, s.members, nil); h != nil && p.free(h) && !yield(s, p.change(s, with(s.members, h), "under-replicated: added "+h.Name)) {
			return
		}
	}
}

// dropSurplus removes one replica from each shard that has too many.
func (p *planner) dropSurplus(yield func(*shard, Change) bool) {
	for _, s := range p.shards {
		if len(s.members) <= max(p.Replication, 1) || !p.mayMove(s) {
			continue
		}
		drop := slices.MaxFunc(s.members, func(a, b member) int {
			return cmp.Or(
				compareBool(!a.healthy, !b.healthy),
				compareBool(a.host.Draining, b.host.Draining),
				cmp.Compare(inZone(s.members, a.host.zone), inZone(s.members, b.host.zone)),
				cmp.Compare(a.host.replicas.weight, b.host.replicas.weight),
				compareBool(a.Node != s.Preferred, b.Node != s.Preferred),
				cmp.Compare(a.Node, b.Node),
			)
		})
		if !yield(s, p.change(s, without(s.members, drop), "over-replicated: dropped "+drop.Node)) {
			return
		}
	}
}

// fixLeader chooses another preferred leader where the current one cannot lead.
func (p *planner) fixLeader(yield func(*shard, Change) bool) {
	for _, s := range p.shards {
		if s.preferred != nil || s.phase == Splitting {
			continue
		}
		if to := p.leader(s.Shard, s.members); to != nil && !yield(s, ledBy(s, to, fmt.Sprintf("%q cannot lead: %s should", s.Preferred, to.Name))) {
			return
		}
	}
}

// addLeader handles shards whose replicas are all on draining nodes, by moving one replica to a usable node
// that can then lead. Otherwise a draining node would have to lead the shard, and its drain would never
// finish.
func (p *planner) addLeader(yield func(*shard, Change) bool) {
	for _, s := range p.shards {
		if len(s.members) == 0 || slices.ContainsFunc(s.members, member.mayLead) || !p.mayMove(s) {
			continue
		}
		from := slices.MaxFunc(s.members, func(a, b member) int {
			return cmp.Or(compareBool(a.Node != s.Preferred, b.Node != s.Preferred), cmp.Compare(a.host.replicas.weight, b.host.replicas.weight), cmp.Compare(a.Node, b.Node))
		})
		h := p.best(s, without(s.members, from), func(h *host) bool { return h != from.host })
		if h != nil && p.free(h) && !yield(s, p.swapped(s, from, h, fmt.Sprintf("all replicas are on draining nodes: from %s to %s", from.Node, h.Name))) {
			return
		}
	}
}

// byUrgency returns the shards for which the given function returns true, starting with those that have the
// fewest healthy replicas.
func (p *planner) byUrgency(needy func(*shard) bool) (list []*shard) {
	for _, s := range p.shards {
		if needy(s) {
			list = append(list, s)
		}
	}
	slices.SortStableFunc(list, func(a, b *shard) int { return cmp.Compare(a.healthy(), b.healthy()) })
	return list
}

func (s *shard) healthy() (n int) {
	for i := range s.members {
		if s.members[i].healthy {
			n++
		}
	}
	return n
}

// swapped returns the change that replaces a replica with a new one on another host.
func (p *planner) swapped(s *shard, from member, to *host, reason string) Change {
	return p.change(s, with(without(s.members, from), to), reason)
}

// change returns a Change that sets a shard's replicas to the given members. It chooses a new preferred leader
// if the current one is not among them or cannot lead.
func (p *planner) change(s *shard, members []member, reason string) Change {
	place := Placement{Shard: s.Shard, Preferred: s.Preferred}
	held, leads := false, false
	for _, m := range members {
		place.Replicas = append(place.Replicas, m.Replica)
		if m.Node == s.Preferred {
			held, leads = true, leads || m.mayLead()
		}
	}
	if !leads {
		switch leader := p.leader(s.Shard, members); {
		case leader != nil:
			place.Preferred = leader.Name
		case !held:
			place.Preferred = members[0].Node
		}
	}
	return Change{Placement: place, Reason: reason}
}

func ledBy(s *shard, leader *host, reason string) Change {
	return Change{Placement: Placement{Shard: s.Shard, Replicas: s.Replicas, Preferred: leader.Name}, Reason: reason}
}

// with returns the given members plus a new, healthy replica on the host h, which must be usable.
func with(members []member, h *host) []member {
	return append(slices.Clip(members), member{Replica: h.replica(), host: h, registered: true, healthy: true})
}

func without(members []member, m member) []member {
	return slices.DeleteFunc(slices.Clone(members), func(x member) bool { return x == m })
}

// compareBool orders false before true.
func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}
