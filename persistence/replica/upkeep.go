package replica

import "fmt"

// Upkeep returns why the shard file cannot be merged, copied or received, or nil if nothing is held up. The replica works
// meanwhile, but more slowly.
func (r *Replica) Upkeep() error {
	store := r.Store()
	if store == nil {
		return nil
	}
	if _, paused := store.MergeBacklog(); paused != nil {
		return fmt.Errorf("its merges are paused: %w", paused)
	}
	if why := r.snapshotFiles.lowSpace.why(); why != "" {
		return fmt.Errorf("it cannot be copied for a backup or another replica: %s", why)
	}
	if why := r.lowSpace.why(); why != "" {
		return fmt.Errorf("it is behind, and cannot receive the leader's snapshot: %s", why)
	}
	return nil
}
