package shardfile

import (
	"bytes"
	"encoding/binary"

	"writ/persistence/internal/codec"
	recordv1 "writ/proto/writ/record/v1"
)

// PurgeTotals returns the totals of the counters, such as versions and event counts, that were removed with
// purged entities, lanes and applied marks. The audit adds these totals to its recount.
func (v *View) PurgeTotals() (totals codec.PurgeTotals) {
	if stored := v.Get(codec.PurgeBucket, codec.PurgeTotalsKey).Value; stored != nil {
		_, err := binary.Decode(stored, binary.BigEndian, &totals)
		codec.Must(err)
	}
	return totals
}

// SequenceFloor returns the highest event sequence number that any purged entity of one tenant and kind had
// reached. It takes the tenant and kind from the given state key.
func (v *View) SequenceFloor(stateKey string) uint64 {
	kind, _ := codec.CutKind(stateKey)
	return codec.ReadNumber(string(v.Get(codec.PurgeBucket, codec.PurgeFloor+kind).Value))
}

// FenceAt returns a copy of the purge fence that applies to the emitter with the given hash, or codec.NoFence
// if there is none. A delivery cannot begin a lane if its ordinal is below the fence.
func (v *View) FenceAt(hash uint64) []byte {
	if c := v.Cursor(codec.PurgeBucket, codec.PurgeFence); c.Seek(codec.FenceKey(hash)) {
		return bytes.Clone(c.Value())
	}
	return []byte(codec.NoFence)
}

// PurgeNumber returns the number stored under a key in codec.PurgeBucket, or 0 if there is none.
func (v *View) PurgeNumber(key string) uint64 {
	return codec.ReadNumber(string(v.Get(codec.PurgeBucket, key).Value))
}

// LaneFloor returns an upper bound on the sequence numbers that an emitter has used in lanes that were since
// removed. It returns 0 if the emitter has certainly had no lane removed. The emitter is identified by its
// codec.StateKey.
func (v *View) LaneFloor(stateKey string) uint64 {
	stored := v.Probe(codec.StateBucket, stateKey)
	if !stored.Exists() {
		return v.SequenceFloor(stateKey)
	}
	record := v.EntityHead(stored)
	if record.Retired == 0 && v.PurgeNumber(codec.RetiredKey(stateKey)) == 0 {
		return 0
	}
	return record.Sequence
}

// Dropped reports whether an entity was deleted and still has table entries or timers that wait to be removed.
// Readers must ignore them. The header is the shard's as of this view, the tag is codec.PurgeTables or
// codec.PurgeTimers, and the name is the entity's encoded name.
func (v *View) Dropped(header *recordv1.ShardMeta, tag, name string) bool {
	return codec.HashOf(header, codec.PurgeBucket) != 0 && v.Get(codec.PurgeBucket, tag+name).Exists()
}
