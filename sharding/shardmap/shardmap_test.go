package shardmap_test

import (
	"fmt"
	"slices"
	"testing"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

func TestMapOfAState(t *testing.T) {
	t.Parallel()
	// Shard 1 split into 4 and 5, and 5 into 12 and 13.
	live := []uint32{0, 4, 12, 13}
	state := &nodev1.MetaState{InitialShards: 2}
	for _, shard := range live {
		state.Shards = append(state.Shards, &nodev1.ShardPlacement{Shard: shard})
	}
	m, err := shardmap.Of(state)
	if err != nil || !slices.Equal(m.Shards(), live) {
		t.Fatalf("got %v, %v; want %v", m.Shards(), err, live)
	}
	for _, shard := range []uint32{0, 1, 2, 3, 4, 5, 10, 12, 13, 26, sharding.MaxNumber + 1} {
		if got, want := shardmap.HasSplit(m, shard), shard == 1 || shard == 5; got != want {
			t.Errorf("HasSplit(%d) is %v", shard, got)
		}
	}
	for i := range 100 {
		ref := model.Ref{Tenant: "t", Kind: "k", ID: fmt.Sprint(i)}
		for shard := range uint32(14) {
			owner := m.Locate(ref)
			if want := m.Tree().Covers(shard, owner); !m.Tree().Covers(owner, shard) && shardmap.Owns(m.Tree(), shard, ref) != want {
				t.Errorf("%v is in shard %d, but Owns(%d) is %v", ref, owner, shard, !want)
			}
		}
	}
}
