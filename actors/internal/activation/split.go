package activation

import (
	"context"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	"writ/actors/internal/config"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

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

// HoldSinkCalls blocks new calls to sinks until release is called, and waits for the open ones until
// ctx ends. It returns the number that are still open.
func (s *Shard) HoldSinkCalls(ctx context.Context) (open int, release func()) {
	s.sinkCalls.holds.Add(1)
	poll := time.NewTicker(sinkGatePoll)
	defer poll.Stop()
	for s.sinkCalls.open.Load() > 0 && ctx.Err() == nil {
		<-poll.C
	}
	return int(s.sinkCalls.open.Load()), func() { s.sinkCalls.holds.Add(-1) }
}

// halfLoads counts the recent changes in the two halves of a shard's range. The counts are
// approximate: they only tell whether a split would divide the load.
type halfLoads [2]atomic.Uint32

// halvesWindow is the count at which both are halved, so that old changes fade.
const halvesWindow = 1 << 13

// count weighs a commit as the shard's load does, by its versions: a hot entity applies hundreds
// of events in one commit.
func (h *halfLoads) count(half uint8, commit *recordv1.Commit) {
	if h[half].Add(1+uint32(commit.GetFurtherVersions())) >= halvesWindow {
		h[0].Store(h[0].Load() / 2)
		h[1].Store(h[1].Load() / 2)
	}
}

// halfOf is the half of its shard's range that an entity is in.
func halfOf(cfg *config.Config, shard uint32, ref entity.Ref) uint8 {
	tree := cfg.Map().Tree()
	if tree == 0 {
		return 0
	}
	return uint8(tree.At(tree.Depth(shard)+1, sharding.Hash(ref)) & 1)
}

// QuieterHalf returns the percentage of recent changes that went to the less busy half of the range.
func (s *Shard) QuieterHalf() uint32 {
	a, b := s.changes[0].Load(), s.changes[1].Load()
	return 100 * min(a, b) / max(1, a+b)
}
