package sharding

import (
	"cmp"
	"iter"
	"math"
	"slices"

	"github.com/cespare/xxhash/v2"
)

// Node is a registered node that may hold replicas: active or draining. A
// removed node is not listed, and an incarnation that has been replaced is not
// either: their replicas have to go.
type Node struct {
	Name, Incarnation, Zone string
	// Draining nodes keep what they hold, get nothing new and should not lead. One
	// replica leaves them if a shard has no other that could lead.
	Draining bool
	// Dead nodes have been out of reach for longer than the grace time.
	Dead bool
}

// Replica is one copy of a shard: an incarnation of a node and a generation
// that is never given out twice in a cluster.
type Replica struct {
	Node, Incarnation string
	Generation        uint64
}

// Placement says which replicas a shard should have and which of them should
// lead, by the name of its node.
type Placement struct {
	Shard     uint32
	Replicas  []Replica
	Preferred string
}

// Phase is what a shard's Raft group is doing, compared with its placement.
// Settled → Moving → Settled at every step; Unformed → Settled once, at first
// start; any of them ↔ Leaderless with the quorum.
type Phase uint8

const (
	// Settled means that the voters are the replicas of the placement.
	Settled Phase = iota
	// Moving means that there is a leader, and that it is changing the configuration.
	Moving
	// Leaderless means that there is no quorum, so a new placement would change nothing.
	Leaderless
	// Unformed means that there has never been a leader. The replicas bootstrap
	// the group from the placement, which must therefore stay as it is.
	Unformed
	// Splitting means that the shard is being split. Its children start on the nodes
	// of its placement, so nothing in it changes.
	Splitting
)

// BaseWeight is the weight of a replica, and of a leadership, of a shard that is empty and idle.
const BaseWeight = 8

// Weight is what a shard weighs beyond [BaseWeight]. Its size counts for every replica.
// Its load counts for every replica, and for its leadership.
type Weight struct{ Size, Load uint32 }

// View is all that Next looks at. Shards may have any numbers.
type View struct {
	Placements  []Placement
	Nodes       []Node
	Replication int
	// Phases of the shards; a shard that is missing counts as settled.
	Phases map[uint32]Phase
	// Broken holds the generations of replicas that will never work again.
	Broken map[uint64]bool
	// MaxMoving bounds the shards in motion; less than 1 counts as 1.
	MaxMoving int
	// MaxMovingPerNode bounds the shards in motion that have a replica on one node; 0: no bound.
	MaxMovingPerNode int
	// Weights of the shards; a shard that is missing has the base weight alone.
	Weights map[uint32]Weight
}

// Change is one step: the new placement of one shard and why.
type Change struct {
	Placement Placement
	Reason    string
}

// Initial places shards 0 … shards-1 on the nodes that are neither draining nor
// dead: min(replication, nodes) replicas each, on different nodes, in as many
// zones as there are, replicas and preferred leaders evenly spread. The answer
// does not depend on the order of the nodes. It is nil without a usable node.
func Initial(shards uint32, nodes []Node, replication int, nextGeneration func() uint64) []Placement {
	p := newPlanner(View{Nodes: nodes, Replication: replication})
	if len(p.usable) == 0 || replication < 1 {
		return nil
	}
	for number := range shards {
		s := &shard{Placement: Placement{Shard: number}, weight: BaseWeight, leadWeight: BaseWeight}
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

// Next is the next step from the placements in force towards good ones, false
// if there is nothing to do now. In order of urgency it replaces replicas that
// are lost (removed, replaced, dead or broken), adds missing ones, names
// another leader where the preferred one cannot lead, moves one replica of a shard
// that has all of them on draining nodes, drops surplus replicas,
// and, only while nothing is under-replicated, evens out zones and load; at last
// it evens out the leaders.
//
// It changes one replica at a time, never takes a replica away without a
// substitute unless there is none or one too many, and never touches the
// replicas of a shard that is leaderless, unformed or splitting. Repeated with its own
// answers it comes to an end. The answer depends on the view alone, not on the
// order of its lists.
func Next(v View, nextGeneration func() uint64) (Change, bool) {
	if changes := Steps(v, 1, nextGeneration); len(changes) > 0 {
		return changes[0], true
	}
	return Change{}, false
}

// Steps is like [Next], but returns up to limit steps that can be under way together. They
// must be applied in order.
func Steps(v View, limit int, nextGeneration func() uint64) (changes []Change) {
	if limit < 1 {
		return nil
	}
	p := newPlanner(v)
	for _, stage := range []iter.Seq2[*shard, Change]{p.replaceLost, p.addMissing, p.fixLeader, p.addLeader, p.dropSurplus, p.spreadZones, p.spreadLoad, p.spreadLeaders} {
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
			if len(changes) == limit {
				return changes
			}
		}
	}
	return changes
}

// planner is a view in a fixed order, with sums that follow each change. Its stages yield
// changes, and expect each one to be set before they go on.
type planner struct {
	View
	shards []*shard // by number
	hosts  map[string]*host
	usable []*host // by name
	zones  []int   // that have a usable host
	moving int     // shards in motion
	// weighted: some leadership weighs more than another.
	weighted bool
}

// host is a node, with what is placed on it.
type host struct {
	Node
	zone            int
	listed          bool     // in the view
	usable          bool     // may get replicas and lead
	shards          []*shard // that have a replica here, by number
	replicas, leads burden
	moving          int // shards in motion with a healthy replica here
}

// burden is a number of replicas or leaderships, and their weight.
type burden struct{ count, weight int64 }

func (b *burden) add(sign int, weight int64) {
	b.count += int64(sign)
	b.weight += int64(sign) * weight
}

func (h *host) replica() Replica { return Replica{Node: h.Name, Incarnation: h.Incarnation} }

// shard is a placement whose names are looked up.
type shard struct {
	Placement
	phase              Phase
	weight, leadWeight int64
	members            []member // one for each replica
	preferred          *host    // nil if that node cannot lead
}

// member is a replica on its host.
type member struct {
	Replica
	host       *host
	registered bool // its incarnation is still a node
	healthy    bool // it counts for the replication
}

func (m member) mayLead() bool { return m.healthy && m.host.usable }

func newPlanner(v View) *planner {
	p := &planner{View: v, hosts: make(map[string]*host, len(v.Nodes)), shards: make([]*shard, 0, len(v.Placements))}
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
	for _, place := range slices.SortedFunc(slices.Values(v.Placements), func(a, b Placement) int { return cmp.Compare(a.Shard, b.Shard) }) {
		w := v.Weights[place.Shard]
		s := &shard{Placement: place, phase: v.Phases[place.Shard], leadWeight: BaseWeight + int64(w.Load)}
		s.weight = s.leadWeight + int64(w.Size)
		p.add(s)
		p.weighted = p.weighted || s.leadWeight != p.shards[0].leadWeight
	}
	return p
}

// add takes in a shard whose number is higher than all before.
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
			h = &host{Node: Node{Name: r.Node}}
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

// count adds a shard to the sums, or with a negative sign takes it out.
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

// free reports whether a host may take part in one more move.
func (p *planner) free(h *host) bool {
	return h.moving < cmp.Or(max(p.MaxMovingPerNode, 0), math.MaxInt)
}

// mayMove reports whether a shard may be set in motion now.
func (p *planner) mayMove(s *shard) bool {
	return s.phase == Settled && p.moving < max(p.MaxMoving, 1) &&
		!slices.ContainsFunc(s.members, func(m member) bool { return m.healthy && !p.free(m.host) })
}

// leader is the host that should lead: the one whose leaderships weigh least. It is nil if none may.
func (p *planner) leader(number uint32, members []member) (best *host) {
	for _, m := range members {
		if h := m.host; m.mayLead() && (best == nil || h.leads.weight < best.leads.weight ||
			h.leads.weight == best.leads.weight && score(number, h.Name) > score(number, best.Name)) {
			best = h
		}
	}
	return best
}

// best is the usable host for one more replica of a shard beside those it keeps: the emptiest
// zone first, then a host that is free, then the least weight, then the highest score. It is nil
// if there is none.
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

// score is the rendezvous weight of a node for a shard: every node computes the
// same, and a node that comes or goes changes nothing among the others.
func score(shard uint32, node string) uint64 {
	b := make([]byte, 0, 64)
	b = append(b, byte(shard>>24), byte(shard>>16), byte(shard>>8), byte(shard))
	return xxhash.Sum64(append(b, node...))
}
