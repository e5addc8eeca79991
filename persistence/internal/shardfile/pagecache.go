package shardfile

import (
	"reflect"

	bolt "go.etcd.io/bbolt"

	"writ/internal/platform/system"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/memtable"
)

// keptOutcomes is the number of a generation's last outcome blocks that stay in the page cache,
// because the next flush appends to their page.
const keptOutcomes = 8

// ManageCache advises the page cache after a flush has written a level and turned before into f.
func (f *File) ManageCache(before *File, flushed *memtable.Level, cacheBytes int64) error {
	return f.db.View(func(tx *bolt.Tx) error {
		touchBlocks(tx, flushed)
		if tx.Size() > cacheBytes {
			f.evictOutcomes(tx, before)
		}
		return nil
	})
}

// touchBlocks reads the pages to which a flush has written a level's blocks, so that they count as used.
func touchBlocks(tx *bolt.Tx, l *memtable.Level) {
	var key []byte
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		blocks, bound := bucketIn(tx, b).Cursor(), []byte(nil)
		l.Sorted(b).Scan(func(changed string, _ *memtable.Item) bool {
			if changed >= string(bound) {
				key = append(key[:0], changed...)
				bound, _ = blocks.Seek(key)
			}
			return true
		})
	}
}

// evictOutcomes drops the outcomes that a flush has added from the page cache. Outcomes make up most of
// a file's growth, and only a retry reads one, so they would displace entities for no benefit.
func (f *File) evictOutcomes(tx *bolt.Tx, before *File) {
	var blocks [][]byte // collected first, because moving a cursor reads pages
	for _, x := range f.keys.All() {
		var from uint32
		if old := before.keys.Index(x.Generation); old != nil {
			from = old.Blocks
		}
		if from != x.Blocks && x.Blocks > keptOutcomes {
			first := max(from, keptOutcomes) - keptOutcomes
			blocks = append(blocks, x.StoredBlocks(bucketIn(tx, codec.IdemBucket), first, x.Blocks-keptOutcomes)...)
		}
	}
	mapping := f.db.Info().Data
	for _, b := range blocks {
		// A block can lie outside the map, because bbolt may copy a small bucket to the heap.
		if at := reflect.ValueOf(b).Pointer() - mapping; uint64(at) < uint64(tx.Size()) {
			system.Evict(f.raw, mapping, int64(at), int64(len(b)))
		}
	}
}
