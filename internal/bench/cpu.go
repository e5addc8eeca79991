package bench

import (
	"context"
	"time"

	adminclient "writ/internal/admin/client"
	nodev1 "writ/proto/writ/node/v1"
)

// cpuTimes are what processes have used since they started. Nodes may share one.
type cpuTimes map[string]time.Duration

// cpuTimesOf asks the nodes of --addr. It is nil unless their processes are known to
// be those of all living nodes: a part would pass for the cost of the whole.
func cpuTimesOf(ctx context.Context, cluster *adminclient.Cluster) cpuTimes {
	times, asked := cpuTimes{}, map[string]bool{}
	var members []*nodev1.MemberStatus
	for _, s := range cluster.Statuses(ctx) {
		if s.GetProcess() != "" {
			times[s.GetProcess()], asked[s.GetNode()], members = time.Duration(s.GetProcessorNanos()), true, s.GetMembers()
		}
	}
	for _, m := range members {
		if m.GetAlive() && !asked[m.GetName()] {
			return nil
		}
	}
	return times
}

// since is 0 if processes have come or gone.
func (p cpuTimes) since(before cpuTimes) (used time.Duration) {
	for process, now := range p {
		then, ok := before[process]
		if !ok || len(p) != len(before) {
			return 0
		}
		used += now - then
	}
	return used
}
