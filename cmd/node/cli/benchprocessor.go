package cli

import (
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	nodev1 "writ/proto/writ/node/v1"
)

// cpuTimes are what processes have used since they started. Nodes may share one.
type cpuTimes map[string]time.Duration

// cpuTimes asks the nodes of --addr. It is nil unless their processes are known to
// be those of all living nodes: a part would pass for the cost of the whole.
func (t *target) cpuTimes(ctx context.Context) cpuTimes {
	times, asked := cpuTimes{}, map[string]bool{}
	var members []*nodev1.MemberStatus
	for _, at := range t.nodes(ctx) {
		if s := t.statusOf(ctx, at); s.GetProcess() != "" {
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

// statusOf is nil if this very node does not answer.
func (t *target) statusOf(ctx context.Context, at spot) *nodev1.StatusResponse {
	conn, err := t.dial(at.name, grpc.WithContextDialer(at.dialer(nil, new(atomic.Bool))))
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	ctx, cancel := context.WithTimeout(ctx, probeFor)
	defer cancel()
	s, _ := nodev1.NewAdminServiceClient(conn).Status(ctx, &nodev1.StatusRequest{})
	return s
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
