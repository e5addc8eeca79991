package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"time"

	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/rollout"
)

// clusterRolloutCommand replaces the pods of a cluster on Kubernetes.
type clusterRolloutCommand struct {
	target        `embed:""`
	StatefulSet   string        `arg:"" name:"statefulset" help:"Name of the StatefulSet, in this pod's namespace."`
	SpecID        string        `name:"spec-id" help:"Act only while the StatefulSet's annotation writ/spec-id has this value."`
	OptionalToken string        `placeholder:"FILE" help:"File with a token that has the permission operate. If the file does not exist, go by the pods' readiness instead of asking the nodes."`
	CheckPods     uint16        `placeholder:"N" help:"Replace no pod. Only fail if N pods would leave out a node that the cluster needs."`
	Wait          time.Duration `default:"10m" help:"How long to wait for each pod."`
}

// Run implements the subcommand.
func (c *clusterRolloutCommand) Run(ctx context.Context, std streams) (err error) {
	r := rollout.Rollout{StatefulSet: c.StatefulSet, SpecID: c.SpecID, Wait: c.Wait, Out: std.out}
	if c.CheckPods > 0 {
		if r.Cluster, err = c.nodes(ctx, std); err != nil {
			fmt.Fprintln(std.err, "warning:", err)
		}
		if strings.HasPrefix(c.Addr[0], c.StatefulSet+"-0.") { // it names the nodes as the chart does
			r.Resolves = resolves
		}
		return r.CheckPods(ctx, int(c.CheckPods))
	}
	if r.Kube, err = rollout.InCluster(); err != nil {
		return err
	}
	if r.Cluster, err = c.nodes(ctx, std); errors.Is(err, errNoRolloutToken) {
		fmt.Fprintf(std.err, "warning: %v, so the nodes are not asked whether one can stop: going by the pods' readiness\n", err)
	} else if err != nil {
		return err
	}
	r.Holder, _ = os.Hostname() // the cluster refuses an empty name
	return r.Run(ctx)
}

func resolves(ctx context.Context, host string) bool {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ConnectTimeout)
	defer cancel()
	_, err := net.DefaultResolver.LookupHost(ctx, host)
	return err == nil
}

var errNoRolloutToken = errors.New("there is no token")

// connect leaves that to nodes, because --check-pods goes on without the cluster.
func (*clusterRolloutCommand) connect(context.Context, streams) error { return nil }

// nodes returns the connection to the cluster, with the token of --optional-token.
func (c *clusterRolloutCommand) nodes(ctx context.Context, std streams) (*adminclient.Cluster, error) {
	if err := c.target.connect(ctx, std); err != nil || c.OptionalToken == "" {
		return c.cluster, err
	}
	token, err := textutil.ReadFile(c.OptionalToken)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%w in %s", errNoRolloutToken, c.OptionalToken)
	} else if err != nil {
		return nil, err
	}
	c.cluster.Token = strings.TrimSpace(string(token))
	c.cluster.Renewals = nil
	return c.cluster, nil
}
