package node

import (
	"context"
	"fmt"

	"writ/internal/services/schemaguard"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// openSchemaGuard creates the guard that keeps this node from serving if it would misread stored data.
func (n *Node) openSchemaGuard() (err error) {
	n.local.Schemas, err = schemaguard.New(schemaguard.Config{
		Node: n.cfg.ID, Registry: n.local.Registry, AcceptAll: n.cfg.AcceptChanges, Store: n.admin.RecordKinds, Count: n.countLocal, Logger: n.log,
		State: func() (*nodev1.MetaState, bool) {
			if state := n.local.CurrentMeta(); state != nil {
				return state, true
			}
			return n.local.MetaState(), false
		},
		Changed: func() {
			n.local.Parts().Replicas.LeadAll() // Parts is not nil, because the guard has seen the meta state
			n.routesChanged()
		},
	})
	n.local.Registry.History = n.local.Schemas
	return err
}

// servingMeta returns the current meta state, or nil until the schema guard allows this node to serve.
// Sources read their definitions through it, so no source runs before then. Sources have to wait because they
// encode commands with this binary's message types, which may be incompatible with the cluster's.
func (n *Node) servingMeta() *nodev1.MetaState {
	if !n.local.Schemas.Admitted() {
		return nil
	}
	return n.local.CurrentMeta()
}

// countLocal counts a kind's data in this node's replicas, once all of them have caught up.
func (n *Node) countLocal(ctx context.Context, kind string) (*nodev1.KindStorage, error) {
	if waiting := n.local.Readiness().Shards; len(waiting) > 0 {
		return nil, fmt.Errorf("shards are not ready: %v", waiting)
	}
	var stores []*persistence.Store
	for _, r := range n.local.Replicas() {
		if store := r.Store(); store != nil && store.Seal() == nil { // a sealed shard's data is in its children
			stores = append(stores, store)
		}
	}
	return n.catalog.CountLocal(ctx, stores, kind)
}
