package adminclient

import (
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// purgedWithoutCounts returns a number that grows whenever a shard removes an applied mark of a sink, and loses its
// counts with it. From format 6 on it returns 0, because shards keep the counts of what they remove.
func purgedWithoutCounts(meta *nodev1.MetaState, shard *nodev1.CountCallsResponse) uint64 {
	if meta.GetActiveFormat() >= format.SinkLanes {
		return 0
	}
	return shard.GetPurged()
}
