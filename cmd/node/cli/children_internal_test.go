package cli

import (
	"regexp"
	"strings"
	"testing"

	nodev1 "writ/proto/writ/node/v1"
)

func TestShardTableListsTheChildrenOfASealedShard(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	printShards(&out, &nodev1.StatusResponse{
		Meta: &nodev1.MetaState{
			Shards: []*nodev1.ShardPlacement{{Shard: 0}},
			Splits: []*nodev1.Split{{Parent: 0, Children: []*nodev1.ShardPlacement{{Shard: 1}, {Shard: 2}}}},
		},
		Shards:   []*nodev1.ShardStatus{{Shard: 0, State: "serving", Leader: "n1"}},
		Children: []*nodev1.ShardStatus{{Shard: 1, State: "serving", Leader: "n1"}, {Shard: 2, State: "missing"}},
	})
	if !regexp.MustCompile(`\n0 .* sealed\n1 .* serving\n2 .* missing\n`).MatchString(out.String()) {
		t.Error(&out)
	}
}
