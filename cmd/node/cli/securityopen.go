package cli

import (
	"context"
	"errors"
	"fmt"

	"writ/internal/tools/adminclient"
	"writ/sharding/cluster"
)

// securityOpenCommand lets a data directory that has run with tokens start without them. It needs no cluster.
type securityOpenCommand struct {
	changeFlags `embed:""`
	Dir         string `required:"" env:"WRIT_DIR" type:"path" help:"Data directory of a stopped node."`
	Yes         bool   `help:"Confirm that everybody who can connect to the node may read and change all data."`
}

// openResult is the JSON output. Changed is set if the directory has run with tokens.
type openResult struct {
	Changed bool   `json:"changed"`
	Node    string `json:"node"`
}

// planOpen plans to make a stopped node's directory forget that it has run with tokens.
func planOpen(dir string) adminclient.Operation[openResult] {
	return func(_ context.Context, dryRun bool) (res openResult, err error) {
		id, err := cluster.OpenStopped(dir)
		if err != nil {
			return res, err
		}
		res = openResult{Changed: cluster.CheckOpen(dir) != nil, Node: id.Name()}
		if res.Changed && !dryRun {
			err = id.ForgetTokens()
		}
		return res, errors.Join(err, id.Close())
	}
}

func (c *securityOpenCommand) change(ctx context.Context, std streams) (any, error) {
	res, err := planOpen(c.Dir).Run(ctx, c.preview)
	switch {
	case err != nil:
		return nil, err
	case res.Changed && c.preview:
		return nil, unconfirmed("without tokens, everybody who can connect to node %s can read and change all data: add --yes to allow that", res.Node)
	}
	fmt.Fprintf(std.out, "node %s can start without tokens\n", res.Node)
	return res, nil
}
