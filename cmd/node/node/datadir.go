package node

import (
	"cmp"
	"context"
	"time"

	"writ/base/disk"
)

// watchDir returns an error, which stops the node, if the data directory was moved, deleted or replaced. The
// node would otherwise acknowledge writes that no later start can find. watchDir also returns an error if a
// restored cluster has replaced this node's cluster, or if the node's address has changed.
func (n *Node) watchDir(ctx context.Context) error {
	tick := time.NewTicker(disk.CheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := cmp.Or(n.local.Identity.InPlace(), n.local.CheckReplaced(), n.checkAddress()); err != nil && ctx.Err() == nil {
			return err
		}
	}
}

// checkAddress fails if the other nodes can no longer reach this one. A node that is its whole cluster keeps serving.
func (n *Node) checkAddress() error {
	if len(n.local.MetaState().GetNodes()) == 1 {
		return nil
	}
	return n.local.Gossip.CheckAddress()
}
