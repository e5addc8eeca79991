package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"time"

	"writ/internal/base/util/configfile"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/rollout"
)

// clusterRolloutCommand replaces the pods of a cluster on Kubernetes.
type clusterRolloutCommand struct {
	target        `embed:""`
	StatefulSet   string        `arg:"" name:"statefulset" help:"Name of the StatefulSet, in this pod's namespace."`
	SpecID        string        `name:"spec-id" help:"Act only while the StatefulSet's annotation writ/spec-id has this value."`
	OptionalToken string        `placeholder:"FILE" help:"File with a token that has the permission operate. If the file does not exist, go by the pods' readiness instead of asking the nodes."`
	Wait          time.Duration `default:"10m" help:"How long to wait for each pod."`
}

// Run implements the subcommand.
func (c *clusterRolloutCommand) Run(ctx context.Context, std streams, cluster *adminclient.Cluster) error {
	kube, err := rollout.InCluster()
	if err != nil {
		return err
	}
	r := rollout.Rollout{Kube: kube, StatefulSet: c.StatefulSet, SpecID: c.SpecID, Wait: c.Wait, Cluster: cluster, Out: std.out}
	r.Holder, _ = os.Hostname() // the cluster refuses an empty name
	if c.OptionalToken != "" {
		token, err := configfile.Read(c.OptionalToken)
		if errors.Is(err, fs.ErrNotExist) {
			r.Cluster = nil
			fmt.Fprintf(std.err, "warning: there is no token in %s, so the nodes are not asked whether one can stop: going by the pods' readiness\n", c.OptionalToken)
		} else if err != nil {
			return err
		}
		cluster.Token = strings.TrimSpace(string(token))
	}
	return r.Run(ctx)
}
