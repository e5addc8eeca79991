package node

import (
	"fmt"
	"log/slog"

	"writ/actors/client"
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

// checkStart compares this node's settings with the cluster's, once the meta state is up to date. A
// difference only causes a warning. Exiting instead would take the whole cluster down when somebody edits a
// configuration that all nodes share. The node does fail if the contract is invalid for its kinds.
func (n *Node) checkStart() {
	p := n.local.Parts()
	if p == nil {
		return
	}
	// Call Ready before State, so that the state is not from before the meta replica became ready.
	ready, _ := p.Meta.Ready()
	if ready {
		p.CaughtUp() // called for its side effect: it records that the node has caught up with the meta group
	}
	state := p.Meta.State()
	contract, shards := state.GetContract(), uint32(shardmap.Tree(state))
	if !ready || contract == nil || shards == 0 || n.agreed.Load() {
		return
	}
	n.admin.SyncApps()
	// Ignore an invalid contract while this node cannot load one of the deployed apps. The contract may name
	// that app's kinds, which are then missing from the registry, and the node must still serve its other
	// kinds.
	if err := guarantee.CheckContract(contract, n.local.Registry); err != nil && n.apps.Lacking() == nil {
		n.check(fmt.Errorf("contract: %w", err))
		return
	}
	if err := guarantee.Drift(contract, n.cfg.Window, n.cfg.RetryHorizon); err != nil {
		n.log.Warn("this node's settings differ from the cluster's; the cluster's settings apply", slog.Any("reason", err))
	}
	if n.cfg.Shards != 0 && n.cfg.Shards != shards {
		n.log.Warn("this node's settings differ from the cluster's; the cluster's settings apply",
			slog.String("reason", fmt.Sprintf("--shards is %d, but the cluster was formed with %d shards: remove the flag, and add shards with \"writ cluster split\"", n.cfg.Shards, shards)))
	}
	n.agreed.Store(true)
}
