package codec

import (
	"encoding/binary"
	"fmt"

	"writ/persistence/internal/wire"
)

// Every delivery of events carries an ordinal (its sender's epoch, term and counter), which orders it among the
// sender's deliveries. A fence is the lowest ordinal with which a delivery may begin a new lane. The fence
// rejects late duplicates after the lane's applied mark was purged.
//
// Each stored fence applies to the emitters in one range of entity hashes. Its key holds the last hash of the
// range, and the range begins after the previous key's hash. A fence is always raised for the whole hash
// range of the emitter's shard. Because fences name hashes instead of shards, they stay valid when the
// emitter's or the destination's shard splits.

// NoFence is the value that is stored for a hash range of emitters that has no purge fence, so that any of
// their deliveries may begin a lane. It sorts before every delivery ordinal.
const NoFence = "\x00"

// FenceKey returns the storage key of a purge fence (see PurgeFence). Each fence applies to the emitters in
// one hash range, and the argument is the end of that range.
func FenceKey(hash uint64) string { return string(AppendNumber([]byte(PurgeFence), hash)) }

// The purge bucket holds the pending work for removing deleted entities, and the few facts that must outlive
// them. The runtime in package actors drives that work. Each key begins with one of these tags.
const (
	// PurgeDue is the prefix of the purge queue. The prefix is followed by a log time and the key of an
	// entity. At that time, the leader checks whether to expire or remove the entity.
	PurgeDue = "d"
	// PurgeLane is a key prefix. It is followed by the key of a lane that is being closed for removal, or
	// that its destination has asked the emitter to close.
	PurgeLane = "l"
	// PurgeTables is a key prefix. It is followed by the name of a deleted entity that still has table
	// entries to remove.
	PurgeTables = "e"
	// PurgeTimers is like PurgeTables, for the timers that a deletion cancels (see Cancelled).
	PurgeTimers = "m"
	// PurgeRetired is a key prefix. It is followed by the key of an entity that has had lanes removed. The value is a
	// number to add to the record's Retired.
	PurgeRetired = "r"
	// PurgeIdleSince is a key prefix. It is followed by the key of an entity that expires when idle. The value is the log
	// time at which one of its timelines was last removed.
	PurgeIdleSince = "u"
	// PurgeKindIdleSince is a key prefix. It is followed by a kind, and replaces PurgeIdleSince for all its entities while
	// they do not expire. A later deploy may let them.
	PurgeKindIdleSince = "k"
	// PurgeDestination is a key prefix. It is followed by the name of a kind or a sink. The value is a
	// DestinationTotals.
	PurgeDestination = "c"
	// PurgeFence is the prefix of the keys that FenceKey builds. The value is a fence: the lowest ordinal with
	// which a delivery may begin a lane. A delivery with a lower ordinal may be a late duplicate for a lane
	// whose applied mark was removed.
	PurgeFence = "f"
	// PurgeFloor is a key prefix that is followed by a tenant and a kind. The value is the highest event
	// sequence number of any purged entity of that kind. New entities number their events from there, so that
	// an entity with a reused id does not repeat event ids.
	PurgeFloor = "s"
	// PurgeTotalsKey is the key of the PurgeTotals.
	PurgeTotalsKey = "t"
	// PurgeIdleAppliedKey is the key of a counter. When the applied mark of an idle lane is removed, the
	// counter increases by the number of events that were applied from that lane. PurgeTotals.Applied
	// includes these events too.
	PurgeIdleAppliedKey = "a"
	// PurgeOwnHorizonKey is a key whose value is a log time. Every lane that this shard has removed as idle
	// was last used at or before that time.
	PurgeOwnHorizonKey = "h"
	// PurgeSourceHorizon is a key prefix. It is followed by the hash range (first and last hash) of a shard
	// that sends events to this one. The value is a log time: none of the lanes that the sending shard had
	// removed as idle was used after it. It is copied from the sender's PurgeOwnHorizonKey when the sender
	// allows this shard to remove applied marks. If a forced recovery finds an applied mark missing, this
	// time tells it whether the lane may just have been removed as idle.
	PurgeSourceHorizon = "g"
)

// PurgeTotals sums the counters of all purged entities, lanes and applied marks. The audit adds them to its
// recount.
type PurgeTotals struct{ Entities, Versions, Decided, Numbered, Skipped, Applied uint64 }

// Encode returns the totals as they are stored.
func (p PurgeTotals) Encode() []byte {
	value, _ := binary.Append(nil, binary.BigEndian, p) // cannot fail for a fixed-size value
	return value
}

// DestinationTotals counts the events to one kind or sink. The audit compares a sink's applied marks with its
// ledgers, so a shard keeps these sums for the lanes, marks and ledgers that it removes.
type DestinationTotals struct {
	// Marked counts the events of removed applied marks, and LaneSkips the skipped events of removed lanes.
	Marked, LaneSkips uint64
	// These are the counts of ledgers, as in sinkv1.Counts.
	Taken, Declined, Discarded, Skipped uint64
	// Direct counts those events of Marked that have never had a mark, because their emitter has made the call. It is
	// stored only if it is not 0, so that old data keeps its bytes.
	Direct uint64
}

// ParseDestinationTotals decodes stored totals. A nil value counts nothing.
func ParseDestinationTotals(value []byte) (t DestinationTotals, err error) {
	fields := fieldsOf(&t)
	if n := len(value); value != nil && n != len(fields)*NumberSize && n != (len(fields)-1)*NumberSize {
		return t, fmt.Errorf("the totals of a destination have %d bytes", n)
	}
	for i := range len(value) / NumberSize {
		*fields[i] = binary.BigEndian.Uint64(value[i*NumberSize:])
	}
	return t, nil
}

func fieldsOf(t *DestinationTotals) [7]*uint64 {
	return [...]*uint64{&t.Marked, &t.LaneSkips, &t.Taken, &t.Declined, &t.Discarded, &t.Skipped, &t.Direct}
}

// Encode returns the totals as they are stored.
func (t DestinationTotals) Encode() []byte {
	fields := fieldsOf(&t)
	value := make([]byte, 0, len(fields)*NumberSize)
	for _, n := range fields {
		value = AppendNumber(value, *n)
	}
	if t.Direct == 0 {
		return value[:len(value)-NumberSize]
	}
	return value
}

// Plus returns the sum of two totals.
func (t DestinationTotals) Plus(u DestinationTotals) DestinationTotals {
	return DestinationTotals{
		t.Marked + u.Marked, t.LaneSkips + u.LaneSkips,
		t.Taken + u.Taken, t.Declined + u.Declined, t.Discarded + u.Discarded, t.Skipped + u.Skipped, t.Direct + u.Direct,
	}
}

// LedgerTotals returns what the entity has counted, if its state is a sink's ledger.
func (v Entity) LedgerTotals() (t DestinationTotals) {
	const dataField, countsField = 3, 3 // of a Payload, and of a Ledger
	if !v.IsLedger() {
		return t
	}
	t.Marked = v.Closed
	for s := (wire.Scanner{Rest: wire.BytesField(wire.BytesField(v.State, dataField), countsField)}); s.Next(); {
		switch s.Number {
		case 1:
			t.Taken = s.Varint
		case 2:
			t.Declined = s.Varint
		case 3:
			t.Discarded = s.Varint
		case 4:
			t.Skipped = s.Varint
		}
	}
	return t
}

// PurgeDueKey returns an entity's key in the purge queue.
func PurgeDueKey(due int64, stateKey string) string {
	return string(AppendNumber([]byte(PurgeDue), uint64(due))) + stateKey
}

// RetiredKey returns the key with the prefix PurgeRetired of the entity that has the given StateKey.
func RetiredKey(stateKey string) string { return PurgeRetired + stateKey }
