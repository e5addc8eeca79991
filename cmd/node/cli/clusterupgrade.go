package cli

import (
	"cmp"
	"context"
	"fmt"

	"writ/internal/api/auth"
	"writ/internal/base/format"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// clusterUpgradeCommand raises the active format.
type clusterUpgradeCommand struct {
	statusFlags `embed:""`
	dryRunFlag  `embed:""`
}

func (*clusterUpgradeCommand) permit(id auth.Identity) error {
	return id.AllowMethod(nodev1.AdminService_Upgrade_FullMethodName, nil)
}

// Run implements the subcommand.
func (c *clusterUpgradeCommand) Run(ctx context.Context, std streams, admin nodev1.AdminServiceClient) error {
	res, err := c.upgrade(ctx, admin)
	switch {
	case err != nil:
		return err
	case c.JSON:
		return printMessage(std.out, res)
	case res.GetTo() == res.GetFrom():
		_, err = fmt.Fprintf(std.out, "the active format is %d, the newest that the nodes read: nothing to do\n", res.GetTo())
	case c.DryRun:
		_, err = fmt.Fprintf(std.out, "would raise the active format from %d to %d, after which no node can be rolled back\n", res.GetFrom(), res.GetTo())
	default:
		_, err = fmt.Fprintf(std.out, "the active format is %d now, it was %d\n", res.GetTo(), res.GetFrom())
	}
	return err
}

func (c *clusterUpgradeCommand) upgrade(ctx context.Context, admin nodev1.AdminServiceClient) (*nodev1.UpgradeResponse, error) {
	if !c.DryRun {
		return admin.Upgrade(ctx, &nodev1.UpgradeRequest{})
	}
	s, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err = cmp.Or(err, adminclient.KnowsShards(s)); err != nil {
		return nil, err
	}
	from, to, err := cluster.PreviewUpgrade(s.GetMeta())
	return &nodev1.UpgradeResponse{From: from, To: to}, err
}

// formatLine describes the active format, and whether it can be raised.
func formatLine(s *nodev1.StatusResponse) string {
	active := max(s.GetMeta().GetActiveFormat(), format.Base)
	oldest, newest := uint32(0), active
	for _, n := range s.GetMeta().GetNodes() {
		if n.GetState() == nodev1.NodeEntry_REMOVED {
			continue
		}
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
