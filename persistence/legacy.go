package persistence

import "writ/internal/base/format/former"

// Before format 5, a flush must fit into one transaction. The cluster can still be rolled back to version 0.3.0,
// which cannot recover from a crash in the middle of a flush that spans several.

// fillsOneTransaction reports whether the changes in memory have reached that limit, as estimated from the
// previous flush. The caller holds mu.
func (f *flusher) fillsOneTransaction() bool {
	return f.machine.Header.Format < former.Chunks && float64(f.active.Bytes())*f.state.flushCost >= float64(f.maxDirty())
}

// dirtyFloor returns the lowest value of maxDirty. The caller holds mu.
func (f *flusher) dirtyFloor() int64 {
	if f.machine.Header.Format < former.Chunks {
		return minOldDirty
	}
	return minDirty
}

// Outdated reports whether the file still has the layout of an older format, although the shard
// uses a newer one. [Store.Compact] converts it.
func (s *Store) Outdated() bool {
	p := s.Progress()
	return p.file != nil && p.file.Outdated(p.Format)
}

// rewrittenFactor is the multiple of Config.CacheBytes that may be rewritten before the file is reopened. bbolt's
// records of those pages then take a tenth of the memory budget.
const rewrittenFactor = 32

// reopenIfDue reopens a packed file if it needs a larger memory map. That interrupts long reads, which start again.
// It also reopens the file to free bbolt's records of rewritten pages, but only while nothing reads it.
func (f *flusher) reopenIfDue() error {
	outgrown := f.file.OutgrowsMap()
	switch {
	case outgrown:
		f.file.EndScans()
		f.scans.Lock()
	case f.file.RewrittenBytes()/rewrittenFactor <= f.cfg.CacheBytes() || f.copying != nil || !f.scans.TryLock():
		return nil
	}
	defer f.scans.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !outgrown && f.file.HasReaders() {
		return nil
	}
	return f.reopen(0)
}

// growMapFor reopens a file of a former layout if changes of the given size might fill its memory map.
func (f *flusher) growMapFor(levelBytes int64) error {
	if !f.file.MayFillMap(levelBytes) {
		return nil
	}
	f.file.EndScans()
	f.scans.Lock()
	defer f.scans.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reopen(levelBytes)
}

// reopen calls [shardfile.File.Reopen]. The caller holds scans and mu.
func (f *flusher) reopen(levelBytes int64) error {
	file, err := f.file.Reopen(levelBytes)
	if err == nil {
		f.file = file
		f.notify()
	}
	return err
}
