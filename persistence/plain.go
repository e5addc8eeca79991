package persistence

import (
	"github.com/bits-and-blooms/bloom/v3"
	bolt "go.etcd.io/bbolt"
)

// Formats 1 to 3 store each pair as a plain bbolt pair without a checksum, and each idempotency
// key under its tuple. A store keeps writing this layout while its cluster can go back to an
// older version. [Store.Compact] packs the file afterwards.

func (t transaction) writePlainBuckets() error {
	for _, b := range buckets {
		if b == idemBucket || t.level.sorted(b).Len() == 0 {
			continue
		}
		to, err := t.tx.CreateBucketIfNotExists([]byte(bucketNames[b]))
		if err != nil {
			return err
		}
		if b == outboxBucket {
			to.FillPercent = ascendingFill
		}
		t.level.sorted(b).Scan(func(key string, it *item) bool {
			if it.value == nil {
				err = to.Delete([]byte(key))
			} else {
				err = to.Put([]byte(key), it.value)
			}
			return err == nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// writePlainKeys writes the new idempotency keys, and the heads of their generations.
func (t transaction) writePlainKeys() (err error) {
	var to *bolt.Bucket
	current := ""
	t.level.sorted(idemBucket).Scan(func(key string, it *item) bool {
		generation, n := key[:numberSize], number(key)
		if n <= t.head.ExpiredGeneration {
			return true // forgotten before it was written
		}
		if generation != current {
			current = generation
			if err = putSummed(t.tx, generationKey(n), t.generations[n]); err != nil {
				return false
			}
			if to, err = t.tx.Bucket([]byte(bucketNames[idemBucket])).CreateBucketIfNotExists([]byte(generation)); err != nil {
				return false
			}
		}
		err = to.Put([]byte(key[numberSize:]), it.value)
		return err == nil
	})
	return err
}

// plainValue looks a key up in a plain file.
func (v *view) plainValue(b bucket, key []byte) []byte {
	in := v.bucket(b)
	if in == nil && b >= tablesBucket {
		return nil // nothing was ever written there
	}
	if b != idemBucket {
		return in.Get(key)
	}
	in = in.Bucket(key[:numberSize])
	if in == nil {
		return nil
	}
	return in.Get(key[numberSize:])
}

// plainKey looks an idempotency key up in all live generations.
func (v *view) plainKey(gs generations, tuple []byte) []byte {
	bits := filterBits(tuple)
	for _, g := range gs {
		if !g.seen.mayHold(bits) {
			continue
		}
		if f := v.get(idemBucket, idemKeyOf(g.number, tuple)); f.exists() {
			return f.value
		}
	}
	return nil
}

// addSeen puts a key into the filter of its generation. The filter begins with space for as many
// keys as the generation before has, so that under steady load it stays one layer.
func (gs generations) addSeen(g *generation, tuple []byte) {
	if len(g.seen.layers) == 0 {
		if i, _ := gs.find(g.number); i > 0 {
			g.seen.reserve(gs[i-1].keys * 5 / 4)
		}
	}
	g.seen.add(tuple)
}

// Dimensions of the filters: one false alarm in a thousand, at about 15 bits a key. A
// false alarm costs a lookup in the file, and a fresh key meets every layer of every
// generation: their rates add up.
const (
	filterKeysMin     = 1 << 12
	filterRate        = 0.001
	filterHashes      = 7
	filterBytesPerKey = 2
)

// filter answers "surely never seen" for the keys of one generation, so that a
// fresh key costs no look into the file. It grows by adding layers, each twice
// as large as the one before.
type filter struct {
	layers []*bloom.BloomFilter
	free   uint64 // keys that the last layer has room for
	last   uint64 // size of the last layer in keys
}

// reserve makes room for a number of keys that is known beforehand.
func (f *filter) reserve(keys uint64) {
	f.last = max(keys, filterKeysMin)
	f.free = f.last
	bits, _ := bloom.EstimateParameters(uint(f.last), filterRate)
	f.layers = append(f.layers, bloom.New(bits, filterHashes))
}

func (f *filter) add(key []byte) {
	if f.free == 0 {
		f.reserve(2 * f.last)
	}
	f.free--
	f.layers[len(f.layers)-1].Add(key)
}

// filterBits are the bits that a key occupies in any filter.
func filterBits(key []byte) []uint64 { return bloom.Locations(key, filterHashes) }

// mayHold is false if the key was never added.
func (f *filter) mayHold(bits []uint64) bool {
	for _, layer := range f.layers {
		if layer.TestLocations(bits) {
			return true
		}
	}
	return false
}
