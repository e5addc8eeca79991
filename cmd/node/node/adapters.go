package node

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"sync"

	"writ/actors/entity"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/sharding/cluster"
	"writ/sharding/membership"
)

// localHost is this node's runtime for the gateway; before the cluster is
// formed it answers that nothing was executed.
type localHost struct{ node *Node }

// Forward implements gateway.Host.
func (h localHost) Forward(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	p := h.node.parts()
	if p == nil {
		return nil, h.node.errNotFormed()
	}
	if read := req.GetRead(); read.GetConsistency() == writv1.Consistency_STALE {
		res, err := p.runtime.ReadStale(req.GetShard(), req.GetTenant(), read)
		if err != nil {
			return nil, err
		}
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: res}}, nil
	}
	res, err := p.runtime.Forward(ctx, req)
	return res, h.redirected(req.GetShard(), err)
}

// DeliverBatch implements gateway.Host.
func (h localHost) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(int, *nodev1.DeliverResponse, error)) error {
	p := h.node.parts()
	if p == nil {
		return h.node.errNotFormed()
	}
	return h.redirected(req.GetShard(), p.runtime.DeliverBatch(ctx, req, answered))
}

// activeFormat is the cluster's active format as far as this node knows it.
func (n *Node) activeFormat() uint32 {
	if p := n.parts(); p != nil {
		return p.host.ActiveFormat()
	}
	return replica.ActiveFormat(nil)
}

// redirected names the leader in a refusal, if it is another node: the caller's
// table may be older than this node's.
func (h localHost) redirected(shard uint32, err error) error {
	refused, ok := errors.AsType[*entity.Error](err)
	if !ok || refused.Reason != entity.NotExecuted {
		return err
	}
	leader, term := h.node.table.Leader(shard)
	if leader == "" || leader == h.node.cfg.ID {
		return err
	}
	named := *refused // answers may be shared
	named.Details = maps.Clone(refused.Details)
	return named.With("leader", leader).With("term", strconv.FormatUint(term, 10))
}

// errNotFormed answers while the shards are not known here.
func (n *Node) errNotFormed() *entity.Error {
	if n.identity.Member() {
		return entity.Errorf(entity.NotExecuted, "this node has started just now and does not know the shards of its cluster yet: retry, or ask another node")
	}
	return entity.Errorf(entity.NotExecuted, "the cluster is not formed yet: \"writ health\" says which nodes it waits for")
}

// directory is gossip as package cluster sees it.
type directory struct{ gossip *membership.Gossip }

// Members implements cluster.Directory.
func (d directory) Members() []cluster.Member {
	var list []cluster.Member
	for _, m := range d.gossip.Members() {
		list = append(list, cluster.Member{Name: m.Name, Incarnation: m.Incarnation, ClusterID: m.ClusterID, Alive: m.Alive})
	}
	return list
}

// reporter asks other nodes about their replicas.
type reporter struct{ node *Node }

// Shards implements cluster.Reporter.
func (r reporter) Shards(ctx context.Context, node string) ([]*nodev1.ShardStatus, error) {
	res, err := r.Report(ctx, node)
	return res.GetShards(), err
}

// Report implements cluster.NodeReporter.
func (r reporter) Report(ctx context.Context, node string) (*nodev1.ReportResponse, error) {
	return ask(ctx, r.node, node, &nodev1.ReportRequest{ClusterId: r.node.clusterID()}, control.Report, r.node.peers.Report)
}

// replicas opens and drops replicas together with their gates.
type replicas struct {
	parts *parts

	// dropped is told of replicas that are no more.
	dropped func(shard uint32)

	mu          sync.Mutex
	leaderships map[uint32]*replica.Leadership // last one handed over
}

func newReplicas(p *parts, dropped func(shard uint32)) *replicas {
	return &replicas{parts: p, dropped: dropped, leaderships: map[uint32]*replica.Leadership{}}
}

// lead hands a leadership to the gate, each one once. A leadership that comes before its
// gate is open is handed over by Open.
func (r *replicas) lead(shard uint32, leadership *replica.Leadership) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, open := r.leaderships[shard]; open {
		r.hand(shard, leadership)
	}
}

// hand is lead for a shard whose gate is open. The caller holds mu.
func (r *replicas) hand(shard uint32, leadership *replica.Leadership) {
	if leadership == nil || r.leaderships[shard] == leadership {
		return
	}
	r.leaderships[shard] = leadership
	r.parts.runtime.Lead(shard, r.parts.meter.leadership(leadership, shard))
}

// Open implements cluster.Replicas.
func (r *replicas) Open(c cluster.ReplicaConfig) error {
	err := r.parts.host.Open(replica.ShardConfig(c))
	if errors.Is(err, replica.ErrDropped) {
		return cluster.ErrOutOfDate
	}
	if err != nil {
		return err
	}
	return r.gate(c)
}

// Reopen implements cluster.Replicas. The gate of the failed replica goes first:
// it has the old store.
func (r *replicas) Reopen(c cluster.ReplicaConfig) (opened bool, err error) {
	if !r.parts.host.Reopenable(c.Shard) {
		return false, nil
	}
	r.mu.Lock()
	delete(r.leaderships, c.Shard)
	r.mu.Unlock()
	r.parts.runtime.Drop(c.Shard)
	if err := r.parts.host.Reopen(replica.ShardConfig(c)); err != nil {
		if r.parts.host.Replica(c.Shard) == nil {
			r.dropped(c.Shard) // nobody corrects its last word
		}
		return false, err
	}
	return true, r.gate(c)
}

// gate opens the gate of a replica that has just been opened.
func (r *replicas) gate(c cluster.ReplicaConfig) error {
	opened := r.parts.host.Replica(c.Shard)
	if opened == nil || opened.Store() == nil {
		return nil // quarantined: it has no gate
	}
	if err := r.parts.runtime.Open(c.Shard, opened.Store()); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.leaderships[c.Shard] = nil
	r.hand(c.Shard, opened.Leadership()) // read under the lock: a newer one may come through lead
	return nil
}

// Kept implements cluster.Replicas.
func (r *replicas) Kept(shard uint32, epoch uint64) uint64 { return r.parts.host.Kept(shard, epoch) }

// Drop implements cluster.Replicas.
func (r *replicas) Drop(shard uint32) error {
	r.mu.Lock()
	delete(r.leaderships, shard)
	r.mu.Unlock()
	r.parts.runtime.Drop(shard)
	err := r.parts.host.Drop(shard)
	if r.parts.host.Replica(shard) == nil { // also if its file could not be deleted
		r.dropped(shard) // after the last word of the replica
	}
	return err
}

// Statuses implements cluster.Replicas.
func (r *replicas) Statuses() []*nodev1.ShardStatus { return r.parts.statuses() }

// Group implements cluster.Replicas.
func (r *replicas) Group(shard uint32) cluster.Group {
	if opened := r.parts.host.Replica(shard); opened != nil {
		return opened
	}
	return nil
}

// States of a replica that is sound, on a node that should lead nothing: others
// give a replica that is not "serving" no leadership and no vote.
const (
	stateLowDisk  = cluster.StateLowDisk
	stateStopping = "stopping"
)

// unfit says why this node should lead nothing, "" if it may.
func (p *parts) unfit() (state, reason string) {
	if p.stopping.Load() {
		return stateStopping, "the node is stopping"
	}
	if reason := p.disk.Reason(); reason != "" {
		return stateLowDisk, reason
	}
	return "", ""
}

// report describes the local replicas, that of the meta group too.
func (p *parts) report() *nodev1.ReportResponse {
	return &nodev1.ReportResponse{Shards: p.statuses(), MetaLeader: p.meta.Leader(), MetaVersion: p.meta.State().GetVersion()}
}

// statuses describes the local replicas of shards.
func (p *parts) statuses() []*nodev1.ShardStatus {
	var list []*nodev1.ShardStatus
	state, reason := p.unfit()
	for _, r := range p.host.Replicas() {
		view := replicaView(r)
		if state != "" && view.GetReason() == "" {
			view.State, view.Reason = state, reason
		}
		list = append(list, view)
	}
	return list
}

func replicaView(r *replica.Replica) *nodev1.ShardStatus {
	st := r.Status()
	view := &nodev1.ShardStatus{
		Shard: r.Shard(), Leader: st.Leader, Term: st.Term, Epoch: st.Epoch, Local: true, ReplicaGeneration: st.Generation,
		AppliedIndex: st.AppliedIndex, CommitIndex: st.CommitIndex, State: string(st.State), Reason: st.Reason,
		Voters: serverNodes(st.Voters), Learners: serverNodes(st.Learners), Format: st.Format,
	}
	if store := r.Store(); store != nil {
		view.HashIndex, view.Hash = store.StateHash()
	}
	return view
}
