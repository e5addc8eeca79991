package verify

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"writ/base/model"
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
	join       *join                  // nil if every lane is looked up
	worked     time.Duration          // the time spent reading the store
	cost       time.Duration          // the estimated CPU time of its lookups and comparisons
}

// exclusively waits until no other pass is auditing the same shard, and then calls the function work.
func (p *pass) exclusively(ctx context.Context, work func() error) error {
	p.store = p.replica.Store()
	if p.store == nil {
		return model.Errorf(model.NotExecuted, "shard %d is not open on node %s any more", p.replica.Shard(), p.node)
	}
	if p.known == nil {
		p.known = p.state(p.replica.Shard(), p.leadership.Term(), p.store)
	}
	select {
	case p.known.turn <- struct{}{}:
		defer func() { <-p.known.turn }()
		return work()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// inBackground runs one step of the background audit, if this node leads the shard. The end of the leadership ends the
// step, and is no error.
func (p *pass) inBackground(ctx context.Context, work func(context.Context) error) error {
	p.leadership = p.replica.Leadership()
	if p.leadership == nil || p.replica.Store() == nil {
		return nil
	}
	leading, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.leadership.Context(), cancel)()
	err := p.exclusively(leading, func() error {
		step, cancel := context.WithTimeout(leading, auditTimeout)
		defer cancel()
		return work(step)
	})
	if leading.Err() != nil || p.leadership.Context().Err() != nil {
		return nil
	}
	if err != nil && !model.IsSealed(err) {
		p.log.Warn("audit not finished", slog.Uint64("shard", uint64(p.replica.Shard())), slog.Any("error", err))
	}
	return err
}

// round is a shard's part of one round of the background audit. It compares the replicas. If the shard is small, it
// also recounts it, and compares the two ends of the next few lanes. It skips what has not changed since it was last
// found healthy, but repeats the comparisons after maxAuditAge.
func (p *pass) round(ctx context.Context, reports map[string][]*nodev1.ShardStatus) error {
	s := p.known
	_, hash := p.store.StateHash()
	p.checkTotals(ctx, string(hash))
	// While another replica's state hash is known to differ, compare every time, even if the local hash is
	// unchanged. A repair of that replica does not change the local hash, so it would otherwise go unnoticed.
	if string(hash) != s.hash || len(s.replicas) > 0 || time.Since(s.compared) >= maxAuditAge || p.otherContent(ctx, reports) {
		if _, err := p.compareReplicas(ctx); err != nil {
			return err
		}
	}
	if !isSmall(p.store) {
		return nil
	}
	if p.lastRecount(p.replica).content != contentOf(p.store) {
		began := time.Now()
		_, err := p.recount(ctx, p.replica, p.store, p.store.Recount)
		p.worked += time.Since(began)
		if err != nil {
			return err
		}
	}
	if s.hash == s.healthyHash && len(s.lanes) == 0 && time.Since(s.healthyAt) < maxAuditAge {
		return nil
	}
	return p.step(ctx, &s.walk, lanesPerStep)
}

// otherContent reports whether another replica's state hash differs from the local one at the same log index.
// That happens if a node's file was changed while the node was down. A difference is not an audit finding; it
// only makes the caller compare the replicas at a checkpoint.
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

// compareReplicas compares the state hashes of the shard's replicas at one checkpoint record, and records a finding for
// each that differs from this one. A replica that does not answer keeps its previous finding.
func (p *pass) compareReplicas(ctx context.Context) (*nodev1.AuditShardResponse, error) {
	// Use a new checkpoint id each time. Otherwise a lagging replica would answer with an earlier checkpoint,
	// and would seem to differ.
	checkpoint := rand.Text()
	if err := p.leadership.Checkpoint(ctx, checkpoint); err != nil {
		return nil, err
	}
	p.cost += compareCost
	s, st := p.known, p.replica.Status()
	own := p.hashOf(ctx, p.node, checkpoint)
	res := &nodev1.AuditShardResponse{Shard: p.replica.Shard(), ReplicasEqual: own.GetError() == ""}
	differ := map[string]string{}
	for _, other := range slices.Concat(st.Voters, st.Learners) {
		h := own
		if other.Node != p.node {
			h = p.hashOf(ctx, other.Node, checkpoint)
		}
		res.Replicas = append(res.Replicas, h)
		switch {
		case h.GetError() != "" || h.GetIndex() != own.GetIndex():
			res.ReplicasEqual = false
			if finding := s.replicas[other.Node]; finding != "" {
				differ[other.Node] = finding
			}
		case !bytes.Equal(h.GetHash(), own.GetHash()):
			res.ReplicasEqual = false
			differ[other.Node] = fmt.Sprintf("the replica on %s differs at index %d: %x there, %x here", other.Node, h.GetIndex(), h.GetHash(), own.GetHash())
			// A finding's text changes each time with its index, so a node counts only when it begins to differ.
			if s.replicas[other.Node] == "" {
				p.count(res.GetShard(), Replicas, differ[other.Node])
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s.compared = time.Now()
	s.hash = string(own.GetHash())
	s.replicas = differ
	return res, nil
}

func excess(a, b uint64) uint64 { return max(a, b) - b }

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
