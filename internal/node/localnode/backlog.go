package localnode

// Backlog counts the undelivered events of the shards that this node leads.
func (n *Node) Backlog() (events uint64) {
	for _, r := range n.Replicas() {
		if store := r.Store(); store != nil && r.Leadership() != nil {
			events += store.Progress().WaitingEvents
		}
	}
	return events
}
