package relay

import (
	"encoding/binary"
	"math/bits"

	"writ/actors/internal/ports"
)

// An applied mark makes a destination ignore late copies of its lane's events. When a purge removes the mark,
// a fence takes over that job. The destination's shard stores one fence per hash range of sources.
//
// Every delivery has a stamp, which consists of the epoch and term of the sending leader and a counter of its
// node. A fence is a stamp that was taken after the lane was seen drained, so every copy of the lane's events
// has a lower stamp. A delivery whose stamp is below the fence cannot start a lane. If that delivery was not
// a late copy, its relay sends it again with a new stamp. A lane that starts again from 1 stores its first
// stamp in its mark. That stamp keeps out both the old lane's events and a late request to remove the mark.
//
// Stamps keep increasing across a split, because a child's terms continue those of its parent. The stamps of
// two siblings are unrelated, so a fence covers only the range of the shard that took it.

// stampOf encodes a stamp so that stamps can be compared as bytes.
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
