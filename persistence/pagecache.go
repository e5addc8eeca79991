package persistence

import (
	"bytes"
	"reflect"

	bolt "go.etcd.io/bbolt"

	"writ/internal/platform/system"
)

// keptOutcomes is how many of a generation's last blocks of outcomes stay cached: the next
// flush appends to their page.
const keptOutcomes = 8

// manageCache steers the page cache after a flush has turned the file before into f.
func (f *shardFile) manageCache(before *shardFile, flushed *level, cacheBytes int64) error {
	return f.db.View(func(tx *bolt.Tx) error {
		touchBlocks(tx, flushed)
		if tx.Size() > cacheBytes {
			f.evictOutcomes(tx, before)
		}
		return nil
	})
}

// touchBlocks reads the pages that a flush has written a level's blocks to. Linux does not count
// a write as a use: a reused page keeps the age of its former content, and would be evicted from a
// full page cache before the next command needs it.
func touchBlocks(tx *bolt.Tx, l *level) {
	var key []byte
	for _, b := range buckets {
		if b == idemBucket {
			continue
		}
		blocks, bound := tx.Bucket([]byte(bucketNames[b])).Cursor(), []byte(nil)
		l.sorted(b).Scan(func(changed string, _ *item) bool {
			if changed >= string(bound) {
				key = append(key[:0], changed...)
				bound, _ = blocks.Seek(key)
			}
			return true
		})
	}
}

// evictOutcomes drops the outcomes that a flush has added from the page cache. They are most of
// what a file grows by, and only a retry reads one, so they would displace entities for nothing.
func (f *shardFile) evictOutcomes(tx *bolt.Tx, before *shardFile) {
	var blocks [][]byte // first: moving a cursor reads pages
	for _, x := range f.keys {
		var from uint32
		if old := before.index(x.generation); old != nil {
			from = old.blocks
		}
		if from == x.blocks || x.blocks <= keptOutcomes {
			continue
		}
		c := partsOf(tx.Bucket([]byte(bucketNames[idemBucket])), x.generation).bucket.Cursor()
		first, end := partKey(outcomePart, 0, max(from, keptOutcomes)-keptOutcomes), partKey(outcomePart, 0, x.blocks-keptOutcomes)
		for key, block := c.Seek(first); key != nil && bytes.Compare(key, end) < 0; key, block = c.Next() {
			blocks = append(blocks, block)
		}
	}
	mapping := f.db.Info().Data
	for _, block := range blocks {
		// bbolt may copy a small bucket to the heap.
		if at := reflect.ValueOf(block).Pointer() - mapping; uint64(at) < uint64(tx.Size()) {
			system.Evict(f.raw, mapping, int64(at), int64(len(block)))
		}
	}
}
