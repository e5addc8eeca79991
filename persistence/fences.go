package persistence

import (
	"bytes"

	"writ/actors/entity"
	"writ/sharding"
)

// Fences are a step function over the hashes of sources. The pair under a hash holds the fence for
// all hashes up to it that no earlier pair covers. A fence is raised for the range of the shard
// that took it, so it stays valid when either side splits, and needs no shard map.

// noFence is the value of a step without a fence. It is lower than every stamp.
const noFence = "\x00"

func fenceKey(hash uint64) string { return string(appendNumber([]byte(purgeFence), hash)) }

func (v *view) fenceAt(hash uint64) []byte {
	if c := v.cursor(purgeBucket, purgeFence); c.seek(fenceKey(hash)) {
		return bytes.Clone(c.value)
	}
	return []byte(noFence)
}

// raiseFence makes the fence at least a stamp for all hashes of a range.
func (s *Store) raiseFence(sources sharding.Range, stamp []byte) {
	v := s.apply.view
	endStep := func(hash uint64) {
		if !v.get(purgeBucket, fenceKey(hash)).exists() {
			s.setPurge(fenceKey(hash), v.fenceAt(hash))
		}
	}
	if sources.First > 0 {
		endStep(sources.First - 1)
	}
	endStep(sources.Last)
	var lower []string // first: a cursor does not survive a change of its level
	c, last := v.cursor(purgeBucket, purgeFence), fenceKey(sources.Last)
	for ok := c.seek(fenceKey(sources.First)); ok && c.key <= last; ok = c.next() {
		if bytes.Compare(c.value, stamp) < 0 {
			lower = append(lower, c.key)
		}
	}
	for _, key := range lower {
		s.setPurge(key, clone(stamp))
	}
}

// Fence is the stamp below which a delivery from a source must not begin a lane; nil if there is none.
func (s *Store) Fence(source entity.Ref) (fence []byte, err error) {
	err = s.readPurge(func(v *view) error {
		if stamp := v.fenceAt(sharding.Hash(source)); string(stamp) != noFence {
			fence = stamp
		}
		return nil
	})
	return fence, err
}
