package localnode

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"writ/base/metastate"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding/cluster"
)

// Position returns the cluster's place in a chain of restores: the id of the first cluster in that chain, and
// the epoch, which each restore increases.
func (n *Node) Position() metastate.Position {
	if own := metastate.PositionOf(n.MetaState()); own.ID != "" {
		return own
	}
	// Fall back to the cluster's id. A node without a majority might not have applied the meta state yet.
	return metastate.Position{ID: n.ClusterID()}
}

// AnnounceResumed tells the nodes of earlier clusters, by gossip, that they have been replaced. It does
// nothing until this cluster is resumed, because the restore may be only a rehearsal.
func (n *Node) AnnounceResumed() error {
	state := n.MetaState()
	if r := metastate.LatestRestore(state); r == nil || r.GetPaused() {
		return nil
	}
	return n.Gossip.SetPosition(metastate.PositionOf(state).String())
}

// Resumed reports whether the cluster may make clients and nodes turn away from those that it was restored from.
func (n *Node) Resumed() bool { return !metastate.LatestRestore(n.MetaState()).GetPaused() }

// isFormer reports whether the other cluster with the given id is one that this cluster replaces when it is resumed.
func (n *Node) isFormer(id string) bool {
	return n.Position().Replaces(metastate.ParsePosition(n.Gossip.ForeignPosition(id))) ||
		slices.ContainsFunc(n.MetaState().GetRestores(), func(r *nodev1.Restore) bool { return r.GetFormerClusterId() == id })
}

// FormerMajority describes a majority of the old cluster that still gossips under the name of this one, which is
// restored and not resumed. It returns "" if there is none.
func (n *Node) FormerMajority() string {
	r, foreign := metastate.LatestRestore(n.MetaState()), n.Gossip.ForeignNodes()
	for _, id := range slices.Sorted(maps.Keys(foreign)) {
		if names := foreign[id]; r.GetPaused() && n.isFormer(id) && len(names) > int(r.GetFormerNodes()/2) {
			return fmt.Sprintf("the old cluster %s is still running on %s: stop it, or for a rehearsal, start the restored nodes with another --cluster name",
				id, strings.Join(names, ", "))
		}
	}
	return ""
}

// isUnresumedCopy reports whether the other cluster with the given id was restored, and has not been resumed. It then
// replaces nobody.
func (n *Node) isUnresumedCopy(id string) bool {
	return cluster.IsRestoredID(id) && n.Gossip.ForeignPosition(id) == ""
}

// CheckReplaced returns an error if gossip shows that this node's cluster has been replaced by one that was
// restored from it. It also records the replacement on disk, so that the node cannot start again. If the node
// kept running, both clusters could execute the same command.
func (n *Node) CheckReplaced() error {
	for id := range n.Gossip.ForeignNodes() {
		if metastate.ParsePosition(n.Gossip.ForeignPosition(id)).Replaces(n.Position()) {
			return n.Identity.NoteReplaced(id)
		}
	}
	return nil
}
