package codec

import "encoding/binary"

// Fences are a step function over the hashes of sources. The pair under a hash holds the fence for
// all hashes up to it that no earlier pair covers. A fence is raised for the range of the shard
// that took it, so it stays valid when either side splits, and needs no shard map.

// NoFence is the value of a step without a fence. It is lower than every stamp.
const NoFence = "\x00"

func FenceKey(hash uint64) string { return string(AppendNumber([]byte(PurgeFence), hash)) }

// The bucket purge holds the work that is left to remove deleted entities, and the little that
// must outlive them. Package actors drives that work (actors/purge.go). A key begins with a tag.
const (
	// PurgeDue, a log time and an entity's name: the leader looks at the entity at that time.
	PurgeDue = "d"
	// PurgeLane and a lane's key: the lane is closing, or its destination has asked for that.
	PurgeLane = "l"
	// PurgeFence and a hash: the stamp below which a delivery may be a late copy for a mark that
	// was removed. See fences.go.
	PurgeFence = "f"
	// PurgeFloor, a tenant and a kind: the highest event sequence of a removed entity. New
	// entities continue from there, so that an id that is used again does not repeat event ids.
	PurgeFloor = "s"
	// PurgeTotalsKey: what removed records had counted, which the audit adds to its recount.
	PurgeTotalsKey = "t"
)

// PurgeTotals are the totals of what was removed.
type PurgeTotals struct{ Entities, Versions, Decided, Numbered, Skipped, Applied uint64 }

func (p PurgeTotals) Encode() []byte {
	value, _ := binary.Append(nil, binary.BigEndian, p) // its size is fixed
	return value
}

func PurgeDueKey(due int64, stateKey string) string {
	return string(AppendNumber([]byte(PurgeDue), uint64(due))) + stateKey
}
