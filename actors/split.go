package actors

import (
	"context"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	"writ/internal/shardmap"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// shardOf is where to send to an entity: 0 for every entity while the shards are not known.
func (r *Runtime) shardOf(ref entity.Ref) uint32 { return r.cfg.Map().Locate(ref) }

// owns reports whether an entity is in a shard's range. known is false until the cluster has shards.
func (r *Runtime) owns(shard uint32, ref entity.Ref) (owns, known bool) {
	tree := r.cfg.Map().Tree()
	return tree != 0 && shardmap.Owns(tree, shard, ref), tree != 0
}

// sinkGate counts a shard's calls to sinks, from before the ledger says that one is open until its
// result is committed, and keeps new ones from starting while it is held.
type sinkGate struct{ holds, open atomic.Int64 }

// enter counts first, so that a holder either sees the call or stops it.
func (g *sinkGate) enter() bool {
	g.open.Add(1)
	if g.holds.Load() > 0 {
		g.leave()
		return false
	}
	return true
}

func (g *sinkGate) leave() { g.open.Add(-1) }

const sinkGatePoll = 2 * time.Millisecond

// HoldSinkCalls stops a shard's new calls to sinks until release is called, and waits for the open
// ones until ctx ends. It returns how many are still open. A seal interrupts calls as a change of
// leader does, which parks the lanes of sinks that cannot repeat a call safely.
func (r *Runtime) HoldSinkCalls(ctx context.Context, number uint32) (open int, release func()) {
	s := r.shard(number)
	if s == nil {
		return 0, func() {}
	}
	s.sinkCalls.holds.Add(1)
	poll := time.NewTicker(sinkGatePoll)
	defer poll.Stop()
	for s.sinkCalls.open.Load() > 0 && ctx.Err() == nil {
		<-poll.C
	}
	return int(s.sinkCalls.open.Load()), func() { s.sinkCalls.holds.Add(-1) }
}

// halves counts the recent changes in the two halves of a shard's range. The counts are
// approximate: they only tell whether a split would divide the load.
type halves [2]atomic.Uint32

// halvesWindow is the count at which both are halved, so that old changes fade.
const halvesWindow = 1 << 13

// count weighs a commit as the shard's load does, by its versions: a hot entity applies hundreds
// of events in one commit.
func (h *halves) count(half uint8, commit *recordv1.Commit) {
	if h[half].Add(1+uint32(commit.GetFurtherVersions())) >= halvesWindow {
		h[0].Store(h[0].Load() / 2)
		h[1].Store(h[1].Load() / 2)
	}
}

// halfOf is the half of its shard's range that an entity is in.
func (r *Runtime) halfOf(shard uint32, ref entity.Ref) uint8 {
	tree := r.cfg.Map().Tree()
	if tree == 0 {
		return 0
	}
	return uint8(tree.At(tree.Depth(shard)+1, sharding.Hash(ref)) & 1)
}

// QuieterHalf is the percentage of a shard's recent changes on this node that went to the less
// busy half of its range: near 50 under an even load, and 0 if one entity has them all.
func (r *Runtime) QuieterHalf(number uint32) uint32 {
	s := r.shard(number)
	if s == nil {
		return 0
	}
	a, b := s.changes[0].Load(), s.changes[1].Load()
	return 100 * min(a, b) / max(1, a+b)
}
