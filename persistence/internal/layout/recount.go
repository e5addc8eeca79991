package layout

import (
	"errors"
	"fmt"
	"maps"

	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/indexstats"
	"writ/persistence/internal/memtable"
)

// Recount computes the hashes and counts of a file's content, to compare them with its headers. The zero value
// has counted nothing. Its methods do not keep their arguments.
type Recount struct {
	// Stats counts the entities.
	Stats indexstats.Table

	hashes [codec.BucketCount + 1]uint64 // that of codec.MetaBucket covers the stored statistics
	keys   map[uint64]KeyCount
	digest xxhash.Digest
	key    []byte
}

// Pair counts a key-value pair of any bucket but codec.IdemBucket, and returns its hash.
func (r *Recount) Pair(b codec.Bucket, key, value []byte) uint64 {
	name := codec.Borrow(key)
	if b == codec.StateBucket && codec.IsEntityKey(name) {
		v, _ := codec.ParseEntity(value) // ignore the error, because a corrupt value also fails the hash comparison
		r.Stats.Add(name, v, 1)
	}
	hash := codec.PairHash(&r.digest, b, name, value)
	r.hashes[b] += hash
	return hash
}

// Key counts an idempotency key, and returns its hash.
func (r *Recount) Key(generation uint64, tuple, record []byte) uint64 {
	r.key = append(codec.AppendNumber(r.key[:0], generation), tuple...)
	hash := codec.PairHash(&r.digest, codec.IdemBucket, codec.Borrow(r.key), record)
	if r.keys == nil {
		r.keys = map[uint64]KeyCount{}
	}
	count := r.keys[generation]
	r.keys[generation] = KeyCount{count.Keys + 1, count.Hash + hash}
	r.hashes[codec.IdemBucket] += hash
	return hash
}

// Compare returns an error unless the counted content is what the headers describe.
func (r *Recount) Compare(m *Meta) error {
	for _, b := range codec.Buckets {
		if r.hashes[b] != codec.HashOf(m.Header, b) {
			return fmt.Errorf("content of bucket %s does not match its hash", codec.BucketNames[b])
		}
	}
	stored := m.Keys()
	for n, count := range stored {
		if r.keys[n] != count || count.Keys == 0 {
			return fmt.Errorf("generation %d does not match its header", n)
		}
	}
	if !maps.Equal(stored, r.keys) {
		return errors.New("a generation has no header")
	}
	return nil
}

// CompareStats returns an error unless the stored statistics, which are the pairs of codec.MetaBucket, describe
// the counted entities.
func (r *Recount) CompareStats() error {
	counted := uint64(0)
	r.Stats.TakeChanges(true).Scan(func(key string, it *memtable.Item) bool {
		if it.Value != nil {
			counted += codec.PairHash(&r.digest, codec.MetaBucket, key, it.Value)
		}
		return true
	})
	if counted != r.hashes[codec.MetaBucket] {
		return errors.New("the statistics do not match the entities")
	}
	return nil
}
