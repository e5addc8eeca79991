package relay

import (
	"encoding/binary"
	"math/bits"

	"writ/actors/internal/config"
)

// This file defines ordinals and fences, which stop late copies of events from being applied again after their
// lane has been purged. Normally the lane's applied mark at the destination identifies such copies, but a
// purge removes that mark.
//
// Every delivery has an ordinal, which travels in DeliverRequest.Stamp. It consists of the epoch and term of the
// sending leader and a counter of its node. A fence is an ordinal that was taken after all events of the lane were
// acknowledged, so every copy of those events has a lower ordinal. The destination's shard stores the fence
// when it removes the applied mark, and keeps one fence per hash range of emitters. A delivery whose ordinal is
// below the fence cannot start a lane. If that delivery was not a late copy, its relay sends it again with a
// new ordinal.
//
// When a lane starts again from 1, its applied mark stores the ordinal of its first delivery. The destination
// uses that ordinal to refuse both the old lane's events and a late request to remove the applied mark.
//
// Ordinals keep increasing across a split, because a child shard's terms continue those of its parent. The
// ordinals of two sibling shards are unrelated, so a fence covers only the hash range of the shard that created
// it.

// ordinalOf returns the ordinal by which deliveries are ordered. It consists of the
// leadership's epoch and term and the given counter value, encoded so that bytes.Compare orders ordinals.
func ordinalOf(leadership config.Leadership, tick uint64) []byte {
	ordinal := make([]byte, 0, 16)
	for _, n := range [...]uint64{leadership.Epoch(), leadership.Term(), tick} {
		var b [8]byte
		binary.BigEndian.PutUint64(b[:], n)
		size := (bits.Len64(n) + 7) / 8
		ordinal = append(append(ordinal, byte(size)), b[8-size:]...)
	}
	return ordinal
}

// NewFence returns an ordinal that is higher than the ordinals of all deliveries sent so far under the given
// leadership. A destination stores it as a fence, so that a late copy of one of those deliveries cannot start
// a purged lane again. No two calls return the same ordinal.
func (s *Sender) NewFence(leadership config.Leadership) []byte {
	return ordinalOf(leadership, s.ticks.Add(1))
}
