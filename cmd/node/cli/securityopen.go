package cli

import (
	"context"
	"errors"
	"fmt"

	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// securityOpenCommand lets a data directory that has run with tokens start without them. It needs no cluster.
type securityOpenCommand struct {
	changeFlags `embed:""`
	Dir         string `required:"" env:"WRIT_DIR" type:"path" help:"Data directory of a stopped node."`
	Yes         bool   `help:"Confirm that everybody who can connect to the node may read and change all data."`
}

func (c *securityOpenCommand) change(_ context.Context, std streams, _ nodev1.AdminServiceClient) (_ any, err error) {
	id, err := cluster.OpenStopped(c.Dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, id.Close()) }()
	secured := cluster.CheckOpen(c.Dir) != nil
	if secured && !c.Yes {
		return nil, unconfirmed("without tokens, everybody who can connect to node %s can read and change all data: add --yes to allow that", id.Name())
	}
	if secured {
		if err := id.ForgetTokens(); err != nil {
			return nil, err
		}
	}
	_, err = fmt.Fprintf(std.out, "node %s can start without tokens\n", id.Name())
	return map[string]any{"node": id.Name(), "changed": secured}, err
}
