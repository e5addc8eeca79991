package route_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/route"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// cluster answers like the shards of a map, over gRPC. Its children serve from a time on.
func cluster(now sharding.Map, born time.Time) func(uint32) (uint32, error) {
	return func(shard uint32) (uint32, error) {
		switch {
		case shardmap.HasSplit(now, shard):
			return 0, fmt.Errorf("wrapped: %w", rpc.ToStatus(model.ErrSealed(shard)))
		case shard >= uint32(now.Tree()) && time.Now().Before(born):
			return 0, rpc.ToStatus(model.Errorf(model.NotExecuted, "no leader"))
		}
		return shard, nil
	}
}

func TestWalksFromAnOldMapReachEveryShardOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := sharding.Unsplit(3)
		now := old.Split(1).Split(6).Split(2)
		ask := cluster(now, time.Now().Add(time.Second))
		got, err := route.AllShards(t.Context(), old, func(_ context.Context, shard uint32) (uint32, error) { return ask(shard) })
		if err != nil || !slices.Equal(got, now.Shards()) {
			t.Errorf("All: %v, %v; want %v", got, err, now.Shards())
		}
		got = nil
		err = route.EachShard(t.Context(), old, func(shard uint32) error {
			_, err := ask(shard)
			if err == nil {
				got = append(got, shard)
			}
			return err
		})
		if err != nil || !slices.Equal(got, now.Shards()) {
			t.Errorf("Each: %v, %v; want %v", got, err, now.Shards())
		}
		for i := range 50 {
			ref := model.Ref{Tenant: "t", Kind: "k", ID: strconv.Itoa(i)}
			if shard, err := route.AtOwner(t.Context(), old, ref, ask); err != nil || shard != now.Locate(ref) {
				t.Errorf("Owner of %v: %d, %v; want %d", ref, shard, err, now.Locate(ref))
			}
		}
	})
}

func TestChildThatNeverServesFailsTheWalk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := sharding.Unsplit(2)
		ask := cluster(old.Split(0), time.Now().Add(time.Hour))
		_, err := route.AllShards(t.Context(), old, func(_ context.Context, shard uint32) (uint32, error) { return ask(shard) })
		if err == nil || route.IsSealed(err) {
			t.Errorf("got %v, want the child's error", err)
		}
	})
}
