package deploycheck

import (
	"writ/internal/base/format"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// timerRequests returns the requests that cover a shard's timers. Nodes that cannot count them list them, and list the
// parked ones only separately.
func timerRequests(active, shard uint32) []*nodev1.ListTimersRequest {
	if active >= format.CountedTimers {
		return []*nodev1.ListTimersRequest{{Shard: shard, Count: true}}
	}
	return []*nodev1.ListTimersRequest{
		{Shard: shard, WithoutSagas: true, Limit: adminclient.MaxListed},
		{Shard: shard, WithoutSagas: true, Limit: adminclient.MaxListed, ParkedOnly: true},
	}
}
