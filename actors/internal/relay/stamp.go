package relay

import (
	"encoding/binary"
	"math/bits"

	"writ/actors/internal/ports"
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
func stampOf(leadership ports.Leadership, tick uint64) []byte {
	stamp := make([]byte, 0, 16)
	for _, n := range [...]uint64{leadership.Epoch(), leadership.Term(), tick} {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], n)
		size := (bits.Len64(n) + 7) / 8
		stamp = append(append(stamp, byte(size)), b[8-size:]...)
	}
	return stamp
}

// NewFence returns a stamp that is higher than that of every delivery sent so far under a leadership.
func (s *Sender) NewFence(leadership ports.Leadership) []byte {
	return stampOf(leadership, s.ticks.Add(1))
}
