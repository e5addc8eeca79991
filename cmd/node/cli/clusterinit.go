package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// clusterInitCommand forms a new cluster from empty nodes.
type clusterInitCommand struct {
	target      `embed:""`
	changeFlags `embed:""`
	Wait        time.Duration `default:"10s" help:"How long to wait for all initial nodes to answer."`
}

func (c *clusterInitCommand) change(ctx context.Context, std streams, _ nodev1.AdminServiceClient) (any, error) {
	// The usual connection would wait for a node that knows the shards.
	res, err := c.init(ctx, nodev1.NewAdminServiceClient(c.cluster.Conn(adminclient.AnswersStatus)))
	switch nodes := strings.Join(res.GetNodes(), ", "); {
	case err != nil:
		return nil, err
	case !res.GetCreated():
		_, err = fmt.Fprintf(std.out, "cluster %s exists already, so nothing was changed\n", res.GetClusterId())
	case c.DryRun:
		_, err = fmt.Fprintf(std.out, "would form a new cluster of %s\n", nodes)
	default:
		_, err = fmt.Fprintf(std.out, "formed cluster %s of %s\n", res.GetClusterId(), nodes)
	}
	return res, err
}

// init repeats the call while nodes are missing, which is normal just after their start.
func (c *clusterInitCommand) init(ctx context.Context, admin nodev1.AdminServiceClient) (*nodev1.InitResponse, error) {
	for end := time.Now().Add(c.Wait); ; {
		res, err := admin.Init(ctx, &nodev1.InitRequest{DryRun: c.DryRun})
		missing := adminclient.Unreachable(err) || status.Code(err) == codes.Unavailable
		if !missing || time.Now().After(end) || !syncutil.Sleep(ctx, 250*time.Millisecond) {
			return res, err
		}
	}
}
