package adminclient

import (
	"context"
	"errors"
	"strings"
	"testing"

	nodev1 "writ/proto/writ/node/v1"
)

func TestAMissedShardIsNamedOnce(t *testing.T) {
	t.Parallel()
	cluster := &nodev1.StatusResponse{Meta: &nodev1.MetaState{Shards: []*nodev1.ShardPlacement{{}, {Shard: 1}}}}
	_, missed := Gather(t.Context(), cluster, func(_ context.Context, shard uint32) ([]int, error) {
		return nil, errors.New([]string{"shard 0 has no leader", "too late"}[shard])
	})
	if got := strings.Join(missed, "|"); got != "shard 0 has no leader|shard 1: too late" {
		t.Error(got)
	}
}
