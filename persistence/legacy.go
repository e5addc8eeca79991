package persistence

import "writ/internal/base/format"

// Before format 5, a flush must fit into one transaction. The cluster can still be rolled back to version 0.3.0,
// which cannot recover from a crash in the middle of a flush that spans several.

// fillsOneTransaction reports whether the changes in memory have reached that limit, as estimated from the
// previous flush. The caller holds mu.
func (f *flusher) fillsOneTransaction() bool {
	return f.machine.Header.Format < format.Chunks && float64(f.active.Bytes())*f.state.flushCost >= float64(f.maxDirty())
}

// dirtyFloor returns the lowest value of maxDirty. The caller holds mu.
func (f *flusher) dirtyFloor() int64 {
	if f.machine.Header.Format < format.Chunks {
		return minOldDirty
	}
	return minDirty
}

// NeedsPacking reports whether the file still has the layout of an older format, although the shard
// uses a newer one. [Store.Compact] converts it.
func (s *Store) NeedsPacking() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.machine.Header.Format >= format.Blocks && s.file.NeedsPacking()
}
