package cli

import (
	"context"
	"fmt"

	nodev1 "writ/proto/writ/node/v1"
)

// clusterAcceptCommand lets a node serve although its binary would misread stored data.
type clusterAcceptCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Node        string `arg:"" help:"Name of the node that refuses to serve."`
	Yes         bool   `help:"Accept the changes. Without it, they are only listed."`
}

func (c *clusterAcceptCommand) change(ctx context.Context, std streams, admin nodev1.AdminServiceClient) (any, error) {
	res, err := admin.AcceptKinds(ctx, &nodev1.AcceptKindsRequest{Node: c.Node})
	if err == nil && c.Yes && len(res.GetChanges()) > 0 {
		res, err = admin.AcceptKinds(ctx, &nodev1.AcceptKindsRequest{Node: c.Node, Changes: res.GetChanges()})
	}
	if err != nil {
		return nil, err
	}
	for _, change := range res.GetChanges() {
		fmt.Fprintf(std.out, "BREAKS  %s\n", oneLine(change))
	}
	switch {
	case res.GetAccepted():
		_, err = fmt.Fprintf(std.out, "accepted: %s serves now, and so will every node that starts with its binary\n", c.Node)
	case len(res.GetChanges()) == 0:
		_, err = fmt.Fprintf(std.out, "%s does not refuse to serve: nothing to accept\n", c.Node)
	default:
		_, err = fmt.Fprintf(std.out, "nothing was changed: roll %s back, or add --yes if no stored data is affected or you can afford to lose it\n", c.Node)
	}
	return res, err
}
