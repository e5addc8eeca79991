package cli

import (
	"context"
	"fmt"

	"writ/base/format"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// clusterUpgradeCommand raises the active format.
type clusterUpgradeCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
}

func (c *clusterUpgradeCommand) change(ctx context.Context, std streams) (any, error) {
	s, err := c.cluster.Status(ctx)
	if err != nil {
		return nil, err
	}
	return perform(ctx, &c.changeFlags, c.cluster.PlanUpgrade(), func(res *nodev1.UpgradeResponse) {
		if res.GetTo() >= format.FullRequests {
			for _, change := range s.GetChangedRequests() {
				fmt.Fprintln(std.err, oneLine(change))
			}
		}
		switch {
		case res.GetTo() == res.GetFrom():
			fmt.Fprintf(std.out, "the active format is %d, the newest that the nodes read: nothing to do\n", res.GetTo())
		case c.preview:
			fmt.Fprintf(std.out, "would raise the active format from %d to %d, after which no node can be rolled back\n", res.GetFrom(), res.GetTo())
		default:
			fmt.Fprintf(std.out, "the active format is %d now, it was %d\n", res.GetTo(), res.GetFrom())
		}
	})
}

// formatLine describes the active format, and whether it can be raised.
func formatLine(s *nodev1.StatusResponse) string {
	active := max(s.GetMeta().GetActiveFormat(), format.Oldest)
	oldest, newest := uint32(0), active
	for _, name := range adminclient.NodeNames(s) {
		n := s.GetMeta().GetNodes()[name]
		if reads := max(n.GetFormatMax(), format.Base); oldest == 0 || reads < oldest {
			oldest = reads
		}
		newest = max(newest, n.GetFormatMax())
	}
	line := fmt.Sprintf("active format %d", active)
	switch {
	case newest == active:
		return line
	case oldest > active:
		return line + fmt.Sprintf(": all nodes read %d; \"writ cluster upgrade\" activates it; after that, no node can be rolled back to the previous version", oldest)
	}
	return line + fmt.Sprintf(": not all nodes read %d yet", newest)
}
