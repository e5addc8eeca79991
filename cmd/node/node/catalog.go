package node

import (
	"time"

	"writ/internal/api/gateway"
	"writ/internal/api/query"
	"writ/persistence/replica"
)

func (n *Node) openCatalog() {
	n.catalog = query.New(query.Config{
		Registry: n.registry, ClusterID: n.clusterID, Shards: n.table.Shards, Format: n.activeFormat, Replica: n.searchable, Route: n.router.Search,
		Admit: func(shard uint32) error { return n.parts().admit(shard) }, Message: n.cfg.Limits.Gateway.Message, Logger: n.log,
	})
	n.lists = gateway.NewCatalogService(n.entities, n.catalog)
}

// searchable is this node's replica of a shard as the catalog sees it.
func (n *Node) searchable(shard uint32) (none query.Replica) {
	p := n.parts()
	if p == nil {
		return none
	}
	r := p.host.Replica(shard)
	if r == nil {
		return none
	}
	if leadership := r.Leadership(); leadership != nil {
		return query.Replica{Store: r.Store(), Leadership: leadership}
	}
	st := r.Status()
	// One that is being filled hears its leader, and would call an empty list fresh.
	if ready, _ := r.Ready(); st.State != replica.Serving || st.AppliedIndex == 0 || !ready && st.Leader != "" {
		return none
	}
	return query.Replica{Store: r.Store(), Age: max(0, time.Since(st.Contact)), Adrift: st.Leader == ""}
}
