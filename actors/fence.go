package actors

import (
	"bytes"
	"encoding/binary"
	"math/bits"

	"writ/actors/entity"
)

// An applied mark absorbs late copies of its lane's events. When a purge removes the mark, a fence
// does that in its place: one stamp per hash range of sources, at the destination's shard.
//
// Every delivery has a stamp: the epoch and term of the sending leadership, and a tick of its node.
// A lane's fence is a tick taken after the lane was seen drained, so every copy of its events has
// a lower stamp. A delivery below the fence cannot begin a lane. If it was no late copy, its relay
// sends it again with a new stamp. A lane that begins again from 1 keeps its first stamp in its
// mark, which holds off both the old lane's events and a late request to remove the mark.
//
// Stamps rise across a split, because a child's terms continue its parent's. Those of two siblings
// are unrelated, so a fence covers only the range of the shard that took it.

// stampOf encodes a stamp so that stamps compare as bytes.
func stampOf(leadership Leadership, tick uint64) []byte {
	stamp := make([]byte, 0, 16)
	for _, n := range [...]uint64{leadership.Epoch(), leadership.Term(), tick} {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], n)
		size := (bits.Len64(n) + 7) / 8
		stamp = append(append(stamp, byte(size)), b[8-size:]...)
	}
	return stamp
}

// laneOf finds the lane of a delivery, or answers the call and returns nil.
func (a *activation) laneOf(c *call, d *delivery) *source {
	s, err := a.source(d.source)
	fence := []byte(nil)
	if err == nil && s.current > 0 {
		fence = s.opened
	} else if err == nil {
		// After the mark: a purge removes the one and raises the other in one step.
		if fence, err = a.shard.store.Fence(d.source); fence != nil {
			s.opened, d.opens = d.stamp, true
		}
	}
	switch {
	case err != nil:
		a.unreadable(c, "applied mark", err)
	case bytes.Compare(d.stamp, fence) < 0:
		c.refuse(entity.Errorf(entity.NotExecuted, "the delivery was sent before a purge, and must be sent again"))
	default:
		return s
	}
	return nil
}
