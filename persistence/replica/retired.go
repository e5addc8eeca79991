package replica

import (
	"encoding/json"
	"slices"

	nodev1 "writ/proto/writ/node/v1"
)

// retired lists the incarnations that are known to have left the cluster. Their word no longer quarantines this node.
//
// The list is stored, because a node that restarts without a majority cannot apply the meta group's log. And the meta
// state alone would not do: if this node is an older copy, an incarnation that it does not know may be a successor.
type retired struct {
	incarnations []string // the oldest first
	unsaved      bool
}

const (
	stableRetired = "writ/retired"
	maxRetired    = 4096
)

// retire adds incarnations to the list.
func (w *rollbackDetector) retire(incarnations ...string) {
	for _, incarnation := range incarnations {
		w.mu.Lock()
		if r := &w.retired; !slices.Contains(r.incarnations, incarnation) {
			r.incarnations = append(r.incarnations[max(0, len(r.incarnations)+1-maxRetired):], incarnation)
			r.unsaved = true
		}
		w.mu.Unlock()
	}
}

// saveRetired stores the list if it has changed.
func (w *rollbackDetector) saveRetired() {
	var encoded []byte
	w.mu.Lock()
	if w.retired.unsaved {
		encoded, _ = json.Marshal(w.retired.incarnations) //nolint:errchkjson // strings
		w.retired.unsaved = false
	}
	w.mu.Unlock()
	if encoded != nil {
		w.host.log.NodeValues().Put(stableRetired, encoded)
	}
}

// isRetired reports whether a peer is known to be replaced, or to be removed and without replicas. The caller must
// hold w.mu.
func (w *rollbackDetector) isRetired(peer Server) bool {
	if slices.Contains(w.retired.incarnations, peer.Incarnation) || slices.Contains(w.host.removedAndEmpty(), peer.Incarnation) {
		return true
	}
	// The list lacks what was replaced before nodes kept it. But a registered incarnation that this process has talked
	// to is no predecessor of the peer.
	met, ok := w.cleared[peer.Node]
	return ok && met.incarnation != peer.Incarnation && met.incarnation == w.host.metaState().GetNodes()[peer.Node].GetIncarnation()
}

// replacedBetween returns the incarnations that a change of the meta state replaces.
func replacedBetween(before, after *nodev1.MetaState) (incarnations []string) {
	for name, old := range before.GetNodes() {
		if next := after.GetNodes()[name]; next != nil && next.GetIncarnation() != old.GetIncarnation() {
			incarnations = append(incarnations, old.GetIncarnation())
		}
	}
	return incarnations
}

// metaState returns the state that this node has applied, or nil.
func (h *Host) metaState() *nodev1.MetaState {
	if m := h.openedMeta(); m != nil {
		return m.State()
	}
	return nil
}

// removedAndEmpty returns the incarnations of the removed nodes that are in no placement, and in none of this node's
// groups.
func (h *Host) removedAndEmpty() (incarnations []string) {
	state := h.metaState()
	for _, node := range state.GetNodes() {
		if node.GetState() == nodev1.NodeEntry_REMOVED {
			incarnations = append(incarnations, node.GetIncarnation())
		}
	}
	if len(incarnations) == 0 {
		return nil
	}
	holds := map[string]bool{}
	for _, place := range state.GetShards() {
		for _, r := range place.GetReplicas() {
			holds[r.GetIncarnation()] = true
		}
	}
	for _, g := range h.groups() {
		for _, s := range g.members.Load().All() {
			holds[s.Incarnation] = true
		}
	}
	return slices.DeleteFunc(incarnations, func(incarnation string) bool { return holds[incarnation] })
}
