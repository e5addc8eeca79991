package machine

import (
	"bytes"

	"writ/persistence/internal/codec"
	"writ/sharding"
)

// raiseFence raises the purge fence to the given ordinal, for all emitters whose hash is in the given range. A
// fence that is already higher stays unchanged. A delivery whose ordinal is below its emitter's fence cannot
// begin a lane, which stops late copies of events after their applied mark has been purged.
func (sm *Machine) raiseFence(sources sharding.Range, ordinal []byte) {
	v := sm.view
	endStep := func(hash uint64) {
		if !v.Get(codec.PurgeBucket, codec.FenceKey(hash)).Exists() {
			sm.setPurge(codec.FenceKey(hash), v.FenceAt(hash))
		}
	}
	if sources.First > 0 {
		endStep(sources.First - 1)
	}
	endStep(sources.Last)
	var lower []string // collected first, because a write invalidates the cursor
	c, last := v.Cursor(codec.PurgeBucket, codec.PurgeFence), codec.FenceKey(sources.Last)
	for ok := c.Seek(codec.FenceKey(sources.First)); ok && c.Key() <= last; ok = c.Next() {
		if bytes.Compare(c.Value(), ordinal) < 0 {
			lower = append(lower, c.Key())
		}
	}
	for _, key := range lower {
		sm.setPurge(key, codec.Clone(ordinal))
	}
}
