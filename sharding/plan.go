package sharding

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Node is a registered node that may hold replicas, because it is active or draining. Removed nodes and
// replaced incarnations are not listed, so the planner moves their replicas away.
type Node struct {
	Name, Incarnation, Zone string
	// Draining nodes keep their replicas, get no new ones, and should not lead. If all replicas of a shard
	// are on draining nodes, one of them is moved.
	Draining bool
	// Dead is set if the node has been unreachable for longer than the grace period (5 minutes by default),
	// after which its replicas are placed elsewhere.
	Dead bool
}

// Replica is one copy of a shard. It is identified by a node's incarnation and by a generation number that is
// unique in the cluster.
type Replica struct {
	Node, Incarnation string
	Generation        uint64
}

// Placement lists the replicas that a shard should have. Preferred names the node that should lead it.
type Placement struct {
	Shard     uint32
	Replicas  []Replica
	Preferred string
}

// Phase describes how a shard's Raft group relates to its placement.
//
// A shard starts as Unformed and then becomes Settled. Each change of its placement takes it through Moving
// and back to Settled. It is Leaderless while it has no quorum.
type Phase uint8

const (
	// Settled means that the Raft group's voters are exactly the replicas that the placement lists.
	Settled Phase = iota
	// Moving means that the shard's Raft group has a leader, which is changing the group's members to match the
	// placement.
	Moving
	// Leaderless means that the group has no quorum, so it could not carry out a change of its placement.
	Leaderless
	// Unformed means that there has never been a leader. The replicas bootstrap the group from the placement,
	// so the placement must not change.
	Unformed
	// Splitting means that the shard is being split. Its children start on the nodes of its placement, so the
	// placement must not change.
	Splitting
)

// BaseWeight is the weight of an empty, idle shard. It counts once for each replica of the shard, and once
// for its leadership.
const BaseWeight = 8

// Weight is the extra cost of a shard, on top of [BaseWeight]. The planner balances replicas and leaderships
// across the nodes by these costs. Each replica weighs BaseWeight + Size + Load, and the shard's leadership
// weighs BaseWeight + Load.
type Weight struct{ Size, Load uint32 }

// View is the input of [Next] and [Steps]. Shard numbers need not be contiguous.
type View struct {
	Placements  []Placement
	Nodes       []Node
	Replication int
	// Phases has the phase of each shard. A missing shard counts as settled.
	Phases map[uint32]Phase
	// Broken is the set of replicas that will never work again, identified by their generation numbers.
	Broken map[uint64]bool
	// MaxMoving limits the number of shards that move at the same time. Less than 1 counts as 1.
	MaxMoving int
	// MaxMovingPerNode limits how many of the shards on any one node may be moving at the same time. Zero
	// means no limit.
	MaxMovingPerNode int
	// Weights holds each shard's weight on top of [BaseWeight]. A shard that is not listed has only BaseWeight.
	Weights map[uint32]Weight
}

// Change is one step of a plan: the new placement of one shard, and the reason for it.
type Change struct {
	Placement Placement
	Reason    string
}

// Initial places the given number of shards, numbered from 0, on the nodes that are neither draining nor
// dead. Each shard gets min(replication, usable nodes) replicas, on different nodes and in as many zones as
// possible. Replicas and preferred leaders are spread evenly, and the nodes form copysets. The result does
// not depend on the order of the nodes, and is nil if no node is usable.
func Initial(shards uint32, nodes []Node, replication int, nextGeneration func() uint64) []Placement {
	nodes = slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return n.Draining || n.Dead })
	p := newPlanner(View{Nodes: nodes, Replication: replication, MaxMoving: exchangeMax}, exchangeMax)
	if len(p.usable) == 0 || replication < 1 {
		return nil
	}
	for number := range shards {
		s := &shard{Shard: number, weight: BaseWeight, leadWeight: BaseWeight}
		for len(s.Replicas) < replication {
			n := p.best(s, s.members, nil)
			if n == nil {
				break
			}
			s.Replicas, s.members = append(s.Replicas, n.replica()), with(s.members, n)
		}
		p.add(s)
		place := s.Placement
		place.Preferred = p.leader(s.Shard, s.members).Name
		p.set(s, place)
	}
	p.even()
	places := make([]Placement, shards)
	for i, s := range p.shards {
		places[i] = s.Placement
		for j := range s.Replicas {
			s.Replicas[j].Generation = nextGeneration()
		}
	}
	return places
}

// Next returns the next step from the current placements towards good ones, or false if there is nothing to
// do now. It considers these steps, most urgent first:
//
//  1. Replace replicas that are lost (removed, replaced, dead or broken).
//  2. Add missing replicas.
//  3. Choose another leader where the preferred one cannot lead.
//  4. Move one replica of a shard whose replicas are all on draining nodes.
//  5. Drop surplus replicas.
//  6. Balance zones and load, but only while no shard is under-replicated.
//  7. Balance the leaders.
//  8. Gather the replicas in copysets, which are small groups of nodes that hold the same shards. Most of
//     these steps must start together with others, so only [Steps] returns them.
//
// A step changes one replica. It removes a replica without a substitute only if the replica is surplus or no
// substitute exists. It never changes the replicas of a shard that is leaderless, unformed or splitting.
// Applying the steps repeatedly always terminates. The result does not depend on the order of the view's
// lists.
func Next(v View, nextGeneration func() uint64) (Change, bool) {
	if changes := Steps(v, 1, nextGeneration); len(changes) > 0 {
		return changes[0], true
	}
	return Change{}, false
}

// Steps is like [Next], but returns several placement changes, no more than the given limit. The caller must
// apply them in order, but need not wait for one change to finish before it applies the next.
func Steps(v View, limit int, nextGeneration func() uint64) (changes []Change) {
	if limit < 1 {
		return nil
	}
	p := newPlanner(v, limit)
	for _, stage := range []iter.Seq2[*shard, Change]{p.replaceLost, p.addMissing, p.fixLeader, p.addLeader, p.dropSurplus, p.spreadZones, p.spreadLoad, p.spreadLeaders, p.regroup} {
		for s, change := range stage {
			replicas := slices.Clone(change.Placement.Replicas)
			if !slices.Equal(replicas, s.Replicas) && s.phase != Moving {
				p.count(s, -1)
				s.phase = Moving
				p.count(s, 1)
			}
			for i, r := range replicas {
				if r.Generation == 0 {
					replicas[i].Generation = nextGeneration()
				}
			}
			change.Placement.Replicas = replicas
			p.set(s, change.Placement)
			changes = append(changes, change)
			p.stepsLeft--
			if p.stepsLeft == 0 {
				return changes
			}
		}
	}
	return changes
}

// planner holds a [View] in sorted form, with per-node totals that it updates after each change. Its stages,
// such as replaceLost and spreadLoad, are iterators that yield one change at a time. The caller must apply
// each change with planner.set before it continues the iteration.
type planner struct {
	View
	shards []*shard // sorted by number
	hosts  map[string]*host
	usable []*host // sorted by name
	zones  []int   // the zones that have a usable host
	moving int     // the number of shards that are moving
	// weighted is true if not all leaderships have the same weight.
	weighted  bool
	stepsLeft int // how many more steps the plan may have
}

// host is a node together with the replicas that are placed on it.
type host struct {
	Node
	zone            int
	listed          bool     // the view lists the node
	usable          bool     // may get replicas and lead
	shards          []*shard // the shards with a replica here, sorted by number
	replicas, leads burden
	moving          int // the number of moving shards with a healthy replica here
	// These fields belong to the [layout].
	rank     int   // the host's index in planner.usable
	copysets int   // the number of copysets that the host is in
	due      int64 // how many more replicas the copyset plan ([layout]) must assign to the host
}

// burden is the number and total weight of a host's replicas or leaderships.
type burden struct{ count, weight int64 }

func (b *burden) add(sign int, weight int64) {
	b.count += int64(sign)
	b.weight += int64(sign) * weight
}

func (h *host) replica() Replica { return Replica{Node: h.Name, Incarnation: h.Incarnation} }

// shard is the planner's view of one shard: its placement, with the node names resolved to *host values.
type shard struct {
	Placement
	phase              Phase
	weight, leadWeight int64
	members            []member // one for each replica
	preferred          *host    // nil if that node cannot lead
	home               []*host  // the hosts on which the copyset plan ([layout]) wants the shard's replicas
}

// member is a replica on its host.
type member struct {
	Replica
	host       *host
	registered bool // the replica's incarnation is the node's current one
	healthy    bool // the replica counts towards the replication factor
}

func (m member) mayLead() bool { return m.healthy && m.host.usable }

func newPlanner(v View, limit int) *planner {
	p := &planner{View: v, stepsLeft: limit, hosts: make(map[string]*host, len(v.Nodes)), shards: make([]*shard, 0, len(v.Placements))}
	zones := map[string]int{"": 0}
	for _, n := range slices.SortedFunc(slices.Values(v.Nodes), func(a, b Node) int { return cmp.Compare(a.Name, b.Name) }) {
		if _, known := zones[n.Zone]; !known {
			zones[n.Zone] = len(zones)
		}
		h := &host{Node: n, zone: zones[n.Zone], listed: true, usable: !n.Draining && !n.Dead}
		p.hosts[n.Name] = h
		if h.usable {
			p.usable = append(p.usable, h)
			if !slices.Contains(p.zones, h.zone) {
				p.zones = append(p.zones, h.zone)
			}
		}
	}
	shards := make([]shard, len(v.Placements))
	for i, place := range v.Placements {
		shards[i].Placement = place
	}
	slices.SortFunc(shards, func(a, b shard) int { return cmp.Compare(a.Shard, b.Shard) })
	for i := range shards {
		s := &shards[i]
		w := v.Weights[s.Shard]
		s.phase, s.leadWeight = v.Phases[s.Shard], BaseWeight+int64(w.Load)
		s.weight = s.leadWeight + int64(w.Size)
		p.add(s)
		p.weighted = p.weighted || s.leadWeight != p.shards[0].leadWeight
	}
	return p
}

// add adds a shard, whose number must be higher than those of all shards added before.
func (p *planner) add(s *shard) {
	p.shards = append(p.shards, s)
	p.resolve(s)
	p.count(s, 1)
	for _, m := range s.members {
		m.host.shards = append(m.host.shards, s)
	}
}

// set gives a shard another placement.
func (p *planner) set(s *shard, place Placement) {
	byNumber := func(a, b *shard) int { return cmp.Compare(a.Shard, b.Shard) }
	p.count(s, -1)
	for _, m := range s.members {
		i, _ := slices.BinarySearchFunc(m.host.shards, s, byNumber)
		m.host.shards = slices.Delete(m.host.shards, i, i+1)
	}
	s.Placement = place
	p.resolve(s)
	p.count(s, 1)
	for _, m := range s.members {
		i, _ := slices.BinarySearchFunc(m.host.shards, s, byNumber)
		m.host.shards = slices.Insert(m.host.shards, i, s)
	}
}

func (p *planner) resolve(s *shard) {
	s.members, s.preferred = make([]member, len(s.Replicas)), nil
	for i, r := range s.Replicas {
		h := p.hosts[r.Node]
		if h == nil {
			h = &host{Name: r.Node}
			p.hosts[r.Node] = h
		}
		m := member{Replica: r, host: h, registered: h.listed && h.Incarnation == r.Incarnation}
		m.healthy = m.registered && !h.Dead && !p.Broken[r.Generation]
		s.members[i] = m
		if r.Node == s.Preferred && m.mayLead() {
			s.preferred = h
		}
	}
}

// count adds a shard to the planner's totals of replicas, leaderships and moves if sign is 1, and subtracts
// it if sign is -1.
func (p *planner) count(s *shard, sign int) {
	if s.phase == Moving {
		p.moving += sign
	}
	if s.preferred != nil {
		s.preferred.leads.add(sign, s.leadWeight)
	}
	for _, m := range s.members {
		if m.registered {
			m.host.replicas.add(sign, s.weight)
		}
		if m.healthy && s.phase == Moving {
			m.host.moving += sign
		}
	}
}

// free reports whether a host is below its limit of concurrent moves, MaxMovingPerNode.
func (p *planner) free(h *host) bool {
	return h.moving < cmp.Or(max(p.MaxMovingPerNode, 0), math.MaxInt)
}

// mayMove reports whether a shard may start a move now.
func (p *planner) mayMove(s *shard) bool {
	return s.phase == Settled && p.moving < max(p.MaxMoving, 1) &&
		!slices.ContainsFunc(s.members, func(m member) bool { return m.healthy && !p.free(m.host) })
}

// leader returns the host that should lead the shard with the given number. Among the given replicas that may
// lead, it picks the one whose host has the lowest total weight of leaderships. It returns nil if none may
// lead.
func (p *planner) leader(number uint32, members []member) (best *host) {
	for _, m := range members {
		if h := m.host; m.mayLead() && (best == nil || h.leads.weight < best.leads.weight ||
			h.leads.weight == best.leads.weight && score(number, h.Name) > score(number, best.Name)) {
			best = h
		}
	}
	return best
}

// best returns the best usable host for a new replica of the shard s, or nil if there is none. The parameter
// "keep" lists the replicas that the shard keeps, and "allow", if not nil, filters the hosts.
//
// It prefers the zone that has the fewest of the kept replicas. Ties go to a host that is below its limit of
// concurrent moves, then to the lowest total weight, and then to the highest rendezvous hash.
func (p *planner) best(s *shard, keep []member, allow func(*host) bool) (best *host) {
	for _, h := range p.usable {
		if holds(keep, h) || (allow != nil && !allow(h)) {
			continue
		}
		order := -1
		if best != nil {
			order = cmp.Or(
				cmp.Compare(inZone(keep, h.zone), inZone(keep, best.zone)),
				compareBool(!p.free(h), !p.free(best)),
				cmp.Compare(h.replicas.weight, best.replicas.weight),
			)
		}
		if order < 0 || order == 0 && score(s.Shard, h.Name) > score(s.Shard, best.Name) {
			best = h
		}
	}
	return best
}

func inZone(members []member, zone int) (n int) {
	for i := range members {
		if members[i].host.zone == zone {
			n++
		}
	}
	return n
}

func holds(members []member, h *host) bool {
	for i := range members {
		if members[i].host == h {
			return true
		}
	}
	return false
}

// score returns a node's rendezvous hash for a shard. It breaks ties in the same way on every node, and
// adding or removing a node does not change the order of the others.
func score(shard uint32, node string) uint64 {
	b := make([]byte, 0, 64)
	b = append(b, byte(shard>>24), byte(shard>>16), byte(shard>>8), byte(shard))
	return xxhash.Sum64(append(b, node...))
}
