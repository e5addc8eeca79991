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

// observation is a snapshot of the cluster, as the meta group's leader sees it.
type observation struct {
	reports  map[string][]*nodev1.ShardStatus // by node; nodes that did not answer are missing
	meta     map[string]metaReport            // by node, like reports
	dead     map[string]bool                  // nodes that have been unreachable for longer than the grace period
	broken   map[uint64]bool                  // the replicas that must be replaced, identified by their generation numbers
	sick     map[string]bool                  // nodes whose replicas are corrupted repeatedly, or cannot be written
	writable map[string]bool                  // nodes that have just written a new shard file as a test
	// unreachable holds the nodes whose gRPC port no other node can reach. They may win elections, but
	// commands and events would not reach them.
	unreachable map[string]bool
	// The next two fields index the reports for quick lookup. "replicas" holds each replica's report by node
	// and shard. "leaders" holds the report of each shard's leader. If several replicas claim to lead a
	// shard, it holds the one with the highest term.
	replicas map[site]*nodev1.ShardStatus
	leaders  map[uint32]*nodev1.ShardStatus
	usage    map[uint32]usage // the size and load of each shard that has a leader
}

// metaReport is a node's report about its replica of the meta group.
type metaReport struct {
	leader  string
	version uint64 // the version of the meta state that it has applied
	cores   int    // the node's CPU cores
	slow    bool   // the node wants no leadership
	busy    bool   // the node has no CPU time to spare
}

// observer keeps what must be remembered between observations: when each node was last seen, which replicas
// were quarantined, and the load of each shard. It is reset whenever the meta group's leader changes, so a
// new leader gives every node the full grace period.
type observer struct {
	mu     sync.Mutex
	seen   map[string]time.Time // by name#incarnation: when last seen
	broken map[site]corruption
	meters map[uint32]*meter
	// dispensable holds since when the shard of a failing replica has been healthy without it.
	dispensable map[failingReplica]time.Time
}

type site struct {
	node  string
	shard uint32
}

// corruption describes a quarantined replica. It holds the replica's generation and the time at which the
// quarantine was first seen. repeated is set if the node's previous replica of that shard was also quarantined
// shortly before.
type corruption struct {
	generation uint64
	since      time.Time
	repeated   bool
}

func newObserver() *observer {
	return &observer{seen: map[string]time.Time{}, broken: map[site]corruption{}, meters: map[uint32]*meter{}}
}

func (o *observer) forget() {
	o.mu.Lock()
	defer o.mu.Unlock()
	clear(o.seen)
	clear(o.broken)
	clear(o.meters)
	clear(o.dispensable)
}

// observe asks all nodes about their replicas. A node counts as seen if gossip considers it alive or if it
// answers, so gossip alone cannot declare a node dead.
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
		dead: map[string]bool{}, broken: map[uint64]bool{}, sick: map[string]bool{}, writable: map[string]bool{},
	}
	seen.unreachable = unreachableNodes(nodes, answers)
	for i, n := range nodes {
		if answered[i] {
			seen.reports[n.Name] = answers[i].GetShards()
			seen.meta[n.Name] = metaReport{answers[i].GetMetaLeader(), answers[i].GetMetaVersion(), int(answers[i].GetCores()), answers[i].GetSlow() != "", answers[i].GetBusy()}
			seen.writable[n.Name] = answers[i].GetDiskWritable()
			if answers[i] != nil && answers[i].DiskWritable != nil && !seen.writable[n.Name] {
				seen.sick[n.Name] = true
			}
		}
		gossip := slices.IndexFunc(members, func(m Member) bool { return m.Name == n.Name && m.Alive })
		alive := gossip >= 0 && members[gossip].Incarnation == n.Incarnation
		// If gossip sees a different incarnation under this node's name, that incarnation may be the one that
		// answered the Report call. The answer then does not show that the registered incarnation is alive.
		other := gossip >= 0 && !alive
		seen.dead[n.Name] = o.since(n.Name+"#"+n.Incarnation, alive || (answered[i] && !other)) > c.Grace
	}
	seen.index()
	o.findFailing(state, seen, c.Grace)
	o.findBroken(seen, c.Grace)
	o.measure(seen)
	return seen
}

// unreachableNodes returns the nodes whose gRPC port is reported as unreachable by all other nodes that have
// answered.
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
		if answers[i] != nil { // count only the other nodes, because a node always reaches itself
			others--
		}
		unreachable[n.Name] = others > 0 && complaints[n.Name] == others
	}
	return unreachable
}

// allNodes returns all registered nodes. Unlike planNodes, it includes removed nodes, which may still have
// replicas to drop.
func allNodes(state *nodev1.MetaState) []sharding.Node {
	nodes := planNodes(state, nil)
	for _, name := range slices.Sorted(maps.Keys(state.GetNodes())) {
		if e := state.GetNodes()[name]; e.GetState() == nodev1.NodeEntry_REMOVED {
			nodes = append(nodes, sharding.Node{Name: name, Incarnation: e.GetIncarnation()})
		}
	}
	return nodes
}

// since returns how long ago the node identified by key was last seen. If justSeen is true, it records the
// current time and returns 0. It does the same on the first call for a node.
func (o *observer) since(key string, justSeen bool) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	last, known := o.seen[key]
	if justSeen || !known {
		o.seen[key] = time.Now()
		return 0
	}
	return time.Since(last)
}

// These are states of a replica. A quarantined replica will never work again, while a failed one may work
// after it is reopened. StateLowDisk means that the replica is healthy, but its node refuses commands because
// the disk is nearly full, so another node should lead. StateRefusing is the same for a node whose binary
// would misread stored data.
const (
	stateServing     = "serving"
	stateQuarantined = "quarantined"
	stateFailed      = "failed"
	StateLowDisk     = "low disk"
	StateRefusing    = "refusing"
)

// findBroken records the replicas that are in quarantine. If a replica and then its replacement are
// quarantined on the same node, that node gets no new replicas for the grace period. Its disk or log is
// probably faulty, and every new replica would be corrupted too.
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
		case d.repeated:
			seen.sick[at.node] = true
		}
	}
}

func (o *observer) note(at site, generation uint64, grace time.Duration) {
	d, known := o.broken[at]
	if !known || d.generation != generation {
		again := known && time.Since(d.since) <= grace
		o.broken[at] = corruption{generation: generation, since: time.Now(), repeated: again}
	}
}

// report returns a node's report about a shard, or nil.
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

// leader returns the report of the replica that claims to lead a shard in the highest term, or nil.
func (seen *observation) leader(shard uint32) *nodev1.ShardStatus { return seen.leaders[shard] }

// overloaded reports whether no node that has answered has CPU time to spare.
func (seen *observation) overloaded() bool {
	for _, r := range seen.meta {
		if !r.busy {
			return false
		}
	}
	return true
}

// led reports whether a shard has a leader in this observation.
func (seen *observation) led(shard uint32) bool { return seen.leader(shard) != nil }

// phase returns a shard's phase, such as settled or moving, by comparing the observed members of its Raft
// group with the placement p.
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
		// The leader lists its voters by node name only, so the voter on this node may be an older replica
		// instead of the one in the placement. Check the node's own report to rule that out. If the node's
		// replica has the placement's generation and knows the leader, it must be the voter, because a group
		// has at most one voter per node. A node that does not answer is assumed to have the right replica.
		//
		// A failed replica never knows the leader, so only its generation is checked. Otherwise its shard
		// would count as moving, and block other moves, until the node is repaired.
		own := seen.report(r.GetNode(), p.GetShard())
		deaf := own.GetLeader() == "" && own.GetState() != stateFailed
		if own != nil && (own.GetReplicaGeneration() != r.GetGeneration() || deaf) {
			return sharding.Moving
		}
	}
	return sharding.Settled
}
