package codec

import "encoding/binary"

// A fence is the lowest stamp with which a delivery may begin a new lane. It stops late duplicates after the
// lane's applied mark was purged.
//
// Fences are stored by ranges of the emitter's hash, called steps. The pair under a hash holds the fence for
// all hashes after the previous pair, up to and including its own. A fence is raised for the whole range of
// the emitter's shard, so it stays valid when either shard splits, and needs no shard map.

// NoFence is the value of a hash range that has no fence. It sorts before every stamp.
const NoFence = "\x00"

// FenceKey returns the key of the fence for the hash range that ends at the given hash.
func FenceKey(hash uint64) string { return string(AppendNumber([]byte(PurgeFence), hash)) }

// The purge bucket holds the pending work for removing deleted entities, and the few facts that must outlive
// them. The runtime in package actors drives that work. Each key begins with one of these tags.
const (
	// PurgeDue is followed by a log time and the key of an entity, which the leader examines at that time.
	PurgeDue = "d"
	// PurgeLane is followed by the key of a lane that is closing, or whose destination has asked to close it.
	PurgeLane = "l"
	// PurgeFence is followed by a hash, and its value is a fence. A delivery whose stamp is below the fence
	// may be a late duplicate for a lane whose applied mark was removed.
	PurgeFence = "f"
	// PurgeFloor is followed by a tenant and a kind. The value is the highest event sequence of any purged
	// entity. New entities continue from there, so that a reused id does not repeat event ids.
	PurgeFloor = "s"
	// PurgeTotalsKey is the key of the PurgeTotals.
	PurgeTotalsKey = "t"
	// PurgeIdleAppliedKey holds the part of PurgeTotals.Applied that the marks of idle lanes had counted.
	PurgeIdleAppliedKey = "a"
	// PurgeOwnHorizonKey holds the latest log time at which any idle lane that the shard has removed was used.
	PurgeOwnHorizonKey = "h"
	// PurgeSourceHorizon is followed by the first and the last hash of another shard. The value is that
	// shard's own horizon when it last allowed marks to be removed here. A forced recovery needs it.
	PurgeSourceHorizon = "g"
)

// PurgeTotals sums the counters of all purged entities, lanes and marks. The audit adds them to its recount.
type PurgeTotals struct{ Entities, Versions, Decided, Numbered, Skipped, Applied uint64 }

// Encode returns the totals as they are stored.
func (p PurgeTotals) Encode() []byte {
	value, _ := binary.Append(nil, binary.BigEndian, p) // cannot fail for a fixed-size value
	return value
}

// PurgeDueKey returns an entity's key in the purge queue.
func PurgeDueKey(due int64, stateKey string) string {
	return string(AppendNumber([]byte(PurgeDue), uint64(due))) + stateKey
}
