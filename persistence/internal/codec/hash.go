package codec

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"

	recordv1 "writ/proto/writ/record/v1"
)

// The hash of a bucket is the sum of the hashes of its key-value pairs, modulo 2^64. It can be updated
// incrementally, does not depend on the order of changes, and can be recomputed from the stored data. It
// detects replicas that differ by accident, but is not collision-resistant.

// PairHash returns the hash of one key-value pair of a bucket. It also hashes the key's length, so that ("ab",
// "c") and ("a", "bc") hash differently.
func PairHash(d *xxhash.Digest, b Bucket, key string, value []byte) uint64 {
	var header [1 + binary.MaxVarintLen64]byte
	header[0] = byte(b)
	n := 1 + binary.PutUvarint(header[1:], uint64(len(key)))
	d.Reset()
	_, _ = d.Write(header[:n]) // never fails
	_, _ = d.WriteString(key)
	_, _ = d.Write(value)
	return d.Sum64()
}

// ContentHash returns the shard's state hash, on which all replicas must agree. It hashes the shard's header,
// which includes the hash of each bucket. It leaves out the replica generation and the Raft index, term and
// configuration.
func ContentHash(m *recordv1.ShardMeta) uint64 {
	b := make([]byte, 0, 384)
	b = binary.AppendUvarint(b, uint64(m.Format))
	b = binary.AppendUvarint(b, uint64(len(m.ClusterId)))
	b = append(b, m.ClusterId...)
	for _, v := range [...]uint64{
		uint64(m.Shard), m.RangeFirst, m.RangeLast, m.Epoch,
		uint64(m.LogTime), uint64(m.ExpiredThrough), m.ExpiredGeneration, uint64(m.GenerationWidth),
		m.Counters.Changes, m.Counters.Decided, m.Counters.KeysLive, m.Counters.KeysExpired,
		m.Counters.Numbered, m.Counters.Confirmed, m.Counters.Skipped,
		m.Counters.RowsPending, m.Counters.LanesParked, m.Counters.Applied,
	} {
		b = binary.LittleEndian.AppendUint64(b, v)
	}
	for _, h := range m.Hashes {
		b = binary.LittleEndian.AppendUint64(b, h)
	}
	if m.ChangeOffset != 0 || m.Seal != nil { // omit if unset, to get the same hash as older binaries
		b = binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, m.ChangeOffset), m.Seal.GetIndex())
	}
	for _, h := range m.KeyHorizons {
		b = binary.AppendVarint(AppendPart(b, h.Kind), h.Forgotten)
		if h.Undated {
			b = append(b, 1)
		}
		for _, generation := range h.Generations {
			b = binary.AppendUvarint(b, generation)
		}
		for _, latest := range h.Latest {
			b = binary.AppendVarint(b, latest)
		}
	}
	return xxhash.Sum64(b)
}

// HashBytes encodes a hash for messages.
func HashBytes(h uint64) []byte { return binary.BigEndian.AppendUint64(nil, h) }

// ChangeNumber returns the number of a shard's last change. After a split, each child shard continues
// counting from its parent's last number.
func ChangeNumber(header *recordv1.ShardMeta) uint64 {
	return header.Counters.Changes + header.ChangeOffset
}
