package activation

import (
	"sync/atomic"

	"writ/actors/internal/config"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// halfLoads counts the recent changes in the two halves of a shard's hash range. The counts are approximate,
// because they are used only to judge whether a split would divide the load.
type halfLoads [2]atomic.Uint32

// halvesWindow is the limit for the count of recent changes in each half of a shard's hash range (see
// halfLoads). When either count reaches the limit, both are divided by two, so that old changes lose weight.
const halvesWindow = 1 << 13

// count adds a commit to the count for the given half of the hash range. A busy entity applies hundreds of
// events in one commit, so each commit is weighted by the number of entity versions that it produces. The
// shard's load is measured in the same unit.
func (h *halfLoads) count(half uint8, commit *recordv1.Commit) {
	if h[half].Add(1+uint32(commit.GetFurtherVersions())) >= halvesWindow {
		h[0].Store(h[0].Load() / 2)
		h[1].Store(h[1].Load() / 2)
	}
}

// halfOf returns which half of its shard's range contains an entity: 0 or 1.
func halfOf(cfg *config.Config, shard uint32, ref model.Ref) uint8 {
	tree := cfg.Map().Tree()
	if tree == 0 {
		return 0
	}
	return uint8(tree.At(tree.Depth(shard)+1, sharding.Hash(ref)) & 1)
}

// QuieterHalf returns the percentage of recent changes that went to the less busy half of the shard's hash
// range.
func (s *Shard) QuieterHalf() uint32 {
	a, b := s.changes[0].Load(), s.changes[1].Load()
	return 100 * min(a, b) / max(1, a+b)
}
