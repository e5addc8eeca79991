package cluster

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// observation is what the leader of the meta group sees at one moment.
type observation struct {
	reports map[string][]*nodev1.ShardStatus // by node; nodes that did not answer are missing
	meta    map[string]metaReport            // by node, in the same way
	dead    map[string]bool                  // out of reach for longer than the grace time
	broken  map[uint64]bool                  // generations of replicas in quarantine
	sick    map[string]bool                  // nodes whose replicas break again and again
	// unreachable are the nodes whose gRPC port no other node reaches. They may win elections,
	// but commands and events would not get to them.
	unreachable map[string]bool
	// replicas and leaders index the reports. A leader is one by its own word, the newest if
	// there are several.
	replicas map[site]*nodev1.ShardStatus
	leaders  map[uint32]*nodev1.ShardStatus
	usage    map[uint32]usage // of the shards that have a leader
}

// metaReport is what a node says of its replica of the meta group.
type metaReport struct {
	leader  string
	version uint64 // of the state
	cores   int    // of the node
}

// observer remembers what one look does not show. It starts again with every
// leadership, so that a new leader gives everyone the full grace time.
type observer struct {
	mu     sync.Mutex
	seen   map[string]time.Time // by name#incarnation: when last seen
	broken map[site]damage
	meters map[uint32]*meter
}

type site struct {
	node  string
	shard uint32
}

// damage: the generation that stands in quarantine at a site, since when, and
// whether another one had broken there shortly before.
type damage struct {
	generation uint64
	since      time.Time
	again      bool
}

func newObserver() *observer {
	return &observer{seen: map[string]time.Time{}, broken: map[site]damage{}, meters: map[uint32]*meter{}}
}

func (o *observer) forget() {
	o.mu.Lock()
	defer o.mu.Unlock()
	clear(o.seen)
	clear(o.broken)
	clear(o.meters)
}

// observe asks all nodes about their replicas. A node counts as seen if gossip
// holds it for alive or if it answers: gossip alone condemns nobody.
func (o *observer) observe(ctx context.Context, c ControllerConfig, state *nodev1.MetaState) *observation {
	nodes := allNodes(state)
	members := c.Directory.Members()
	answers := make([]*nodev1.ReportResponse, len(nodes))
	answered := make([]bool, len(nodes))
	each(len(nodes), func(i int) {
		timeout := callTimeout
		if !slices.ContainsFunc(members, func(m Member) bool { return m.Name == nodes[i].Name && m.Alive }) {
			timeout = callTimeoutDead
		}
		callCtx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		answer, err := c.Reporter.Report(callCtx, nodes[i].Name)
		answers[i], answered[i] = answer, err == nil
	})
	seen := &observation{
		reports: map[string][]*nodev1.ShardStatus{}, meta: map[string]metaReport{},
		dead: map[string]bool{}, broken: map[uint64]bool{}, sick: map[string]bool{},
	}
	seen.unreachable = unreachableNodes(nodes, answers)
	for i, n := range nodes {
		if answered[i] {
			seen.reports[n.Name] = answers[i].GetShards()
			seen.meta[n.Name] = metaReport{answers[i].GetMetaLeader(), answers[i].GetMetaVersion(), int(answers[i].GetCores())}
		}
		gossip := slices.IndexFunc(members, func(m Member) bool { return m.Name == n.Name && m.Alive })
		alive := gossip >= 0 && members[gossip].Incarnation == n.Incarnation
		// Another incarnation may be the one that answers under this name.
		other := gossip >= 0 && !alive
		seen.dead[n.Name] = o.since(n.Name+"#"+n.Incarnation, alive || (answered[i] && !other)) > c.Grace
	}
	seen.index()
	o.findBroken(seen, c.Grace)
	o.measure(seen)
	return seen
}

// unreachableNodes finds the nodes whose gRPC port all the others that have answered report
// as unreachable.
func unreachableNodes(nodes []sharding.Node, answers []*nodev1.ReportResponse) map[string]bool {
	complaints, answered := map[string]int{}, 0
	for _, a := range answers {
		if a != nil {
			answered++
		}
		for _, l := range a.GetBrokenLinks() {
			if l.GetPort() == nodev1.Link_GRPC && l.GetState() == nodev1.Link_UNREACHABLE {
				complaints[l.GetTo()]++
			}
		}
	}
	unreachable := map[string]bool{}
	for i, n := range nodes {
		others := answered
		if answers[i] != nil { // the meta leader asks itself without the network
			others--
		}
		unreachable[n.Name] = others > 0 && complaints[n.Name] == others
	}
	return unreachable
}

// allNodes lists the removed nodes too: they have replicas to drop.
func allNodes(state *nodev1.MetaState) []sharding.Node {
	nodes := planNodes(state, nil)
	for _, name := range slices.Sorted(maps.Keys(state.GetNodes())) {
		if e := state.GetNodes()[name]; e.GetState() == nodev1.NodeEntry_REMOVED {
			nodes = append(nodes, sharding.Node{Name: name, Incarnation: e.GetIncarnation()})
		}
	}
	return nodes
}

// since tells for how long a node has not been seen; the first look at a node
// counts as seen.
func (o *observer) since(key string, now bool) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	last, known := o.seen[key]
	if now || !known {
		o.seen[key] = time.Now()
		return 0
	}
	return time.Since(last)
}

// States of a replica. A quarantined one will never work again, a failed one may
// when it is opened again. StateLowDisk is that of a healthy one on a node that takes
// no commands, for its disk is nearly full: what it leads should be led elsewhere.
const (
	stateServing     = "serving"
	stateQuarantined = "quarantined"
	stateFailed      = "failed"
	StateLowDisk     = "low disk"
)

// findBroken notes the replicas in quarantine. A node on which a replica breaks
// and then its successor too gets nothing new for the grace time: its disk or its
// log is damaged, and new generations would break without end.
func (o *observer) findBroken(seen *observation, grace time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for node, list := range seen.reports {
		for _, r := range list {
			if r.GetLocal() && r.GetState() == stateQuarantined {
				seen.broken[r.GetReplicaGeneration()] = true
				o.note(site{node, r.GetShard()}, r.GetReplicaGeneration(), grace)
			}
		}
	}
	for at, d := range o.broken {
		switch {
		case time.Since(d.since) > grace:
			delete(o.broken, at)
		case d.again:
			seen.sick[at.node] = true
		}
	}
}

func (o *observer) note(at site, generation uint64, grace time.Duration) {
	d, known := o.broken[at]
	if !known || d.generation != generation {
		again := known && time.Since(d.since) <= grace
		o.broken[at] = damage{generation: generation, since: time.Now(), again: again}
	}
}

// report is a node's report about a shard, nil if there is none.
func (seen *observation) report(node string, shard uint32) *nodev1.ShardStatus {
	return seen.replicas[site{node, shard}]
}

func (seen *observation) index() {
	count := 0
	for _, list := range seen.reports {
		count += len(list)
	}
	seen.replicas, seen.leaders = make(map[site]*nodev1.ShardStatus, count), map[uint32]*nodev1.ShardStatus{}
	for node, list := range seen.reports {
		for _, r := range list {
			if !r.GetLocal() {
				continue
			}
			seen.replicas[site{node, r.GetShard()}] = r
			if r.GetLeader() != node || r.GetState() != stateServing {
				continue
			}
			if other := seen.leaders[r.GetShard()]; other == nil || r.GetTerm() > other.GetTerm() {
				seen.leaders[r.GetShard()] = r
			}
		}
	}
}

func reportOf(list []*nodev1.ShardStatus, shard uint32) *nodev1.ShardStatus {
	i := slices.IndexFunc(list, func(r *nodev1.ShardStatus) bool { return r.GetShard() == shard && r.GetLocal() })
	if i < 0 {
		return nil
	}
	return list[i]
}

// leader is the report of the node that leads a shard by its own word, the
// newest if there are several, nil if there is none.
func (seen *observation) leader(shard uint32) *nodev1.ShardStatus { return seen.leaders[shard] }

// led reports whether a shard has had a leader.
func (seen *observation) led(shard uint32) bool { return seen.leader(shard) != nil }

// phase compares a shard's group with its placement.
func (seen *observation) phase(p *nodev1.ShardPlacement) sharding.Phase {
	if !p.GetFormed() {
		return sharding.Unformed
	}
	leader := seen.leader(p.GetShard())
	if leader == nil {
		return sharding.Leaderless
	}
	if len(leader.GetLearners()) > 0 || len(leader.GetVoters()) != len(p.GetReplicas()) {
		return sharding.Moving
	}
	for _, r := range p.GetReplicas() {
		if !slices.Contains(leader.GetVoters(), r.GetNode()) {
			return sharding.Moving
		}
		// A node has one vote at most, so a replica that knows the leader and has
		// the right generation is the one that votes. One that does not answer
		// voted when its node was last here. One that has failed hears no leader, and
		// would keep all other shards from moving until somebody fixes its node.
		own := seen.report(r.GetNode(), p.GetShard())
		deaf := own.GetLeader() == "" && own.GetState() != stateFailed
		if own != nil && (own.GetReplicaGeneration() != r.GetGeneration() || deaf) {
			return sharding.Moving
		}
	}
	return sharding.Settled
}
