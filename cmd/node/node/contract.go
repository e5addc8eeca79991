package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"writ/actors/client"
	"writ/base/syncutil"
	"writ/internal/services/guarantee"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/shardmap"
)

// The contract holds the cluster's idempotency windows and retry horizon, and is stored in the meta group. A
// node's own settings are used only to form a new cluster. Afterwards they are only compared with the
// contract.

// defaultContract returns the contract for a new cluster, from this node's settings or the defaults.
func (c Config) defaultContract() *nodev1.Contract {
	window, horizon := c.Window, c.RetryHorizon
	if window == 0 {
		window = defaultWindow
	}
	if horizon == 0 {
		horizon = client.DefaultCallTimeout
	}
	return &nodev1.Contract{Window: int64(window), RetryHorizon: int64(horizon)}
}

// checkNewCluster returns an error if this node's settings are invalid for forming a new cluster. The error
// does not prevent the node from joining an existing cluster, whose own contract then applies.
func (n *Node) checkNewCluster() error {
	if n.local.Identity.ClusterID() != "" || len(n.cfg.InitialNodes) == 0 {
		return nil
	}
	if err := guarantee.CheckAmended(n.cfg.defaultContract(), n.local.Registry); err != nil {
		return fmt.Errorf("cannot form a new cluster with this node's --window and --retry-horizon: %w", err)
	}
	return nil
}

// contractPoll is how often a starting node looks for the cluster's contract.
const contractPoll = 100 * time.Millisecond

// checkSettings compares this node's settings with the cluster's, once the meta state is up to date. A
// difference only causes a warning. Exiting instead would take the whole cluster down when somebody edits a
// configuration that all nodes share. It returns an error if the contract is invalid for the node's kinds.
func (n *Node) checkSettings(ctx context.Context) error {
	state := n.local.CurrentMeta()
	for ; state.GetContract() == nil || shardmap.Tree(state) == 0; state = n.local.CurrentMeta() {
		if !syncutil.Sleep(ctx, contractPoll) {
			return nil
		}
	}
	contract, shards := state.GetContract(), uint32(shardmap.Tree(state))
	n.admin.SyncApps()
	// Ignore an invalid contract while this node cannot load one of the deployed apps. The contract may name
	// that app's kinds, which are then missing from the registry, and the node must still serve its other
	// kinds.
	if err := guarantee.CheckContract(contract, n.local.Registry); err != nil && n.apps.Lacking() == nil {
		return fmt.Errorf("contract: %w", err)
	}
	if err := guarantee.Drift(contract, n.cfg.Window, n.cfg.RetryHorizon); err != nil {
		n.log.Warn("this node's settings differ from the cluster's; the cluster's settings apply", slog.Any("reason", err))
	}
	if n.cfg.Shards != 0 && n.cfg.Shards != shards {
		n.log.Warn("this node's settings differ from the cluster's; the cluster's settings apply",
			slog.String("reason", fmt.Sprintf("--shards is %d, but the cluster was formed with %d shards: remove the flag, and add shards with \"writ cluster split\"", n.cfg.Shards, shards)))
	}
	return nil
}
