package cli

import (
	"context"
	"fmt"

	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// clusterAcceptCommand lets a node serve although its binary would misread stored data.
type clusterAcceptCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Node        string `arg:"" help:"Name of the node that refuses to serve."`
	Yes         bool   `help:"Accept the changes. Without it, they are only listed."`
}

func (c *clusterAcceptCommand) change(ctx context.Context, std streams) (any, error) {
	return perform(ctx, &c.changeFlags, adminclient.PlanAccept(c.admin, c.Node), func(res *nodev1.AcceptKindsResponse) {
		for _, change := range res.GetChanges() {
			fmt.Fprintf(std.out, "BREAKS  %s\n", oneLine(change))
		}
		switch {
		case res.GetAccepted():
			fmt.Fprintf(std.out, "accepted: %s serves now, and so will every node that starts with its binary\n", c.Node)
		case len(res.GetChanges()) == 0:
			fmt.Fprintf(std.out, "%s does not refuse to serve: nothing to accept\n", c.Node)
		default:
			fmt.Fprintf(std.out, "nothing was changed: roll %s back, or add --yes if no stored data is affected or you can afford to lose it\n", c.Node)
		}
	})
}
