package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// clusterInitCommand forms a new cluster from empty nodes.
type clusterInitCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Wait        time.Duration `default:"10s" help:"How long to wait for all initial nodes to answer."`
}

func (c *clusterInitCommand) change(ctx context.Context, std streams) (any, error) {
	return perform(ctx, &c.changeFlags, c.cluster.PlanInit(c.Wait), func(res *nodev1.InitResponse) {
		switch nodes := strings.Join(res.GetNodes(), ", "); {
		case !res.GetCreated():
			fmt.Fprintf(std.out, "cluster %s exists already, so nothing was changed\n", res.GetClusterId())
		case c.preview:
			fmt.Fprintf(std.out, "would form a new cluster of %s\n", nodes)
		default:
			fmt.Fprintf(std.out, "formed cluster %s of %s\n", res.GetClusterId(), nodes)
		}
	})
}
