package verify

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"writ/actors/entity"
	"writ/internal/base/task"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// pass is one audit of one shard.
type pass struct {
	*Auditor
	replica    *replica.Replica
	leadership *replica.Leadership
	store      *persistence.Store
	known      *shardAudit
	requested  *nodev1.LaneComparison // collects the result of a requested audit; nil in a background audit
	worked     time.Duration          // the time spent reading the store
	tasks      *task.Runner           // nil if the pass does not yield to clients
	unpaid     time.Duration          // the cost of the lookups since the pass last yielded
}

// yield counts lanes that have been looked up, and lets clients go first after every maxLookup of them. A recount
// cannot yield like that, because its snapshot keeps the shard file from reusing pages.
func (p *pass) yield(ctx context.Context, lanes int) error {
	p.unpaid += time.Duration(lanes) * laneCost
	if p.tasks == nil || p.unpaid < maxLookup*laneCost {
		return nil
	}
	step := task.Result{Cost: p.unpaid}
	p.unpaid = 0
	return p.tasks.Account(ctx, taskName, step)
}

// exclusively waits until no other pass is auditing the same shard, and then calls the function work.
func (p *pass) exclusively(ctx context.Context, work func() error) error {
	p.store = p.replica.Store()
	if p.store == nil {
		return entity.Errorf(entity.NotExecuted, "shard %d is not open on node %s any more", p.replica.Shard(), p.node)
	}
	p.known = p.state(p.replica.Shard(), p.leadership.Term())
	select {
	case p.known.turn <- struct{}{}:
		defer func() { <-p.known.turn }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// background runs one step of a shard's background audit. It recounts the shard if necessary. It then takes
// the next few lanes, and compares what the emitter and the destination have stored for each. It skips a
// shard that has not changed since it was last found healthy, unless that was more than maxAuditAge ago.
func (p *pass) background(ctx context.Context, reports map[string][]*nodev1.ShardStatus) error {
	s := p.known
	_, hash := p.store.StateHash()
	p.checkTotals(ctx, string(hash))
	switch now := string(hash); {
	// While another replica's state hash is known to differ, recount every time, even if the local hash is
	// unchanged. A repair of that replica does not change the local hash, so it would otherwise go unnoticed.
	case now != s.hash || len(s.replicas) > 0 || time.Since(s.finished) >= maxAuditAge || p.otherContent(ctx, reports):
		if _, err := p.recount(ctx); err != nil {
			return err
		}
	case now == s.healthyHash && len(s.lanes) == 0 && time.Since(s.healthyAt) < maxAuditAge:
		return nil
	}
	return p.step(ctx, &s.walk)
}

// otherContent reports whether another replica's state hash differs from the local one at the same log index.
// That happens if a node's file was changed while the node was down. A difference is not an audit finding; it
// only makes the caller recount the shard.
//
// otherContent writes nothing to the log. It asks the other nodes for the status of their shards, and caches
// the answers in the map "reports", so that each node is asked only once per sweep over the shards.
func (p *pass) otherContent(ctx context.Context, reports map[string][]*nodev1.ShardStatus) bool {
	st := p.replica.Status()
	index, hash := p.store.StateHash()
	for _, other := range slices.Concat(st.Voters, st.Learners) {
		if _, asked := reports[other.Node]; !asked && other.Node != p.node && p.cluster.Alive(other.Node) {
			ctx, cancel := context.WithTimeout(ctx, reportWait)
			reports[other.Node], _ = p.cluster.Shards(ctx, other.Node) // a node that does not answer is ignored
			cancel()
		}
		for _, s := range reports[other.Node] {
			if s.GetShard() == p.replica.Shard() && s.GetHashIndex() == index && len(s.GetHash()) > 0 && !bytes.Equal(s.GetHash(), hash) {
				return true
			}
		}
	}
	return false
}

// recount recomputes the shard's counters from its stored data, and compares the state hashes of its replicas
// at one checkpoint record. When it returns, the local store contains every write that was acknowledged
// before the call.
func (p *pass) recount(ctx context.Context) (*nodev1.AuditShardResponse, error) {
	// Use a new checkpoint id each time. Otherwise a lagging replica would answer with an earlier checkpoint,
	// and would seem to differ.
	id := rand.Text()
	if err := p.leadership.Checkpoint(ctx, id); err != nil {
		return nil, err
	}
	began := time.Now()
	count := p.store.Recount
	if p.requested != nil {
		count = p.store.Audit
	}
	found, err := count(ctx)
	p.worked += time.Since(began)
	if err != nil {
		return nil, err
	}
	res := &nodev1.AuditShardResponse{
		Shard: p.replica.Shard(), Index: found.Index, Entities: found.Entities,
		KeysLive: found.KeysLive, KeysExpired: found.KeysExpired, Effects: found.Effects,
		RowsNumbered: found.Numbered, RowsPending: found.Pending, RowsSkipped: found.Skipped,
		LanesParked: found.Parked, Applied: found.Applied,
		// found.Differences lists past cases in which a new leader's state hash differed from this replica's.
		// The cause may have been repaired since, so show them in the response, but do not store or count
		// them as findings below.
		Findings: slices.Concat(found.Differences, found.Findings),
	}
	s, differ := p.known, p.compareReplicas(ctx, id, res)
	keys := found.KeysLive + found.KeysExpired
	recount := found.Findings
	if found.Effects != keys {
		recount = append(recount, fmt.Sprintf("effects %d, keys %d", found.Effects, keys))
	}
	p.metrics.rounds.Inc()
	for _, finding := range recount {
		if !slices.Contains(s.recount, finding) {
			p.count(res.GetShard(), Recount, finding)
		}
	}
	for node, finding := range differ {
		// Count a mismatch of this node's replica only if the previous audit of the shard found none on that
		// node. Comparing the old and the new finding would not work, because their text contains a log index
		// that changes each time.
		if s.replicas[node] == "" {
			p.count(res.GetShard(), Replicas, finding)
		}
	}
	if over := excess(found.Effects, keys); over > excess(s.effects, s.keys) {
		p.metrics.phantoms.Add(float64(over - excess(s.effects, s.keys)))
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.index, s.finished, s.hash = found.Index, time.Now(), string(found.Hash)
	s.effects, s.keys, s.recount, s.replicas = found.Effects, keys, recount, differ
	return res, nil
}

func excess(a, b uint64) uint64 { return max(a, b) - b }

// compareReplicas adds each replica's hash at a checkpoint to res, and returns a finding for each node whose
// replica differs from this one. A replica that does not answer keeps its previous finding.
func (p *pass) compareReplicas(ctx context.Context, checkpoint string, res *nodev1.AuditShardResponse) map[string]string {
	st, own, differ := p.replica.Status(), p.hashOf(ctx, p.node, checkpoint), map[string]string{}
	res.ReplicasEqual = own.GetError() == ""
	for _, other := range slices.Concat(st.Voters, st.Learners) {
		h := own
		if other.Node != p.node {
			h = p.hashOf(ctx, other.Node, checkpoint)
		}
		res.Replicas = append(res.Replicas, h)
		switch {
		case h.GetError() != "" || h.GetIndex() != own.GetIndex():
			res.ReplicasEqual = false
			if finding := p.known.replicas[other.Node]; finding != "" {
				differ[other.Node] = finding
			}
		case !bytes.Equal(h.GetHash(), own.GetHash()):
			res.ReplicasEqual = false
			differ[other.Node] = fmt.Sprintf("the replica on %s differs at index %d: %x there, %x here", other.Node, h.GetIndex(), h.GetHash(), own.GetHash())
		}
	}
	return differ
}

func (p *pass) hashOf(ctx context.Context, node, checkpoint string) *nodev1.ReplicaHash {
	if p.requested == nil && !p.cluster.Alive(node) {
		return &nodev1.ReplicaHash{Node: node, Error: "not alive"}
	}
	ctx, cancel := context.WithTimeout(ctx, hashWait)
	defer cancel()
	st, err := p.cluster.ReplicaStatus(ctx, node, &nodev1.ReplicaStatusRequest{Shard: p.replica.Shard(), Audit: checkpoint})
	if err != nil {
		return &nodev1.ReplicaHash{Node: node, Error: err.Error()}
	}
	return &nodev1.ReplicaHash{Node: node, Index: st.GetCheckpointIndex(), Hash: st.GetHash()}
}
