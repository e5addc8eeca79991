package node

import (
	"cmp"
	"context"
	"time"

	"writ/internal/platform/disk"
)

// watchDir ends the node when its data directory is no longer the one that it
// opened: until then it would acknowledge what no later start can find. So it does when
// the directory's cluster was replaced.
func (n *Node) watchDir(ctx context.Context) error {
	tick := time.NewTicker(disk.CheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if err := cmp.Or(n.local.Identity.InPlace(), n.local.CheckReplaced()); err != nil && ctx.Err() == nil {
			return err
		}
	}
}
