// Package oldlayout reads the shard files of formats 1 to 8, so that they can be migrated. Nothing writes such files
// any more, so this package never changes.
//
// Both layouts have one bbolt bucket for each of a shard's buckets, with a nested one for each key generation:
//
//   - The plain layout of formats 1 to 3 has one bbolt pair for each record, without a checksum.
//   - The packed layout of formats 4 to 8 stores the records in checksummed blocks (packed.go).
//
// A file can have an older layout than the format in its header suggests, because it was converted only when there
// was space for that.
//
// Like bbolt, this package may panic if the file is corrupt. Callers must recover.
package oldlayout

import (
	"errors"
	"io"
	"slices"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
)

// These are entries of the meta bucket.
const (
	packedKey = "packed"
	// A flush that took several transactions stored a savepoint in its first one, and deleted it in its last. The
	// savepoint describes the file before that flush.
	savepointKey = "savepoint"
)

// OpenPages opens a file of any layout. If a crash has interrupted a flush, the result shows the file as it was before
// that flush. The log still has the entries since then.
func OpenPages(f io.ReaderAt, length int64) (*boltcheck.File, error) {
	pages, err := boltcheck.Open(f, length)
	if err != nil {
		return nil, err
	}
	stored := pages.Root().Bucket([]byte(layout.MetaName)).Get([]byte(savepointKey))
	if stored == nil {
		return pages, nil
	}
	savepoint, err := verify(savepointSeed, []byte(savepointKey), stored)
	if err != nil {
		return nil, err
	}
	return pages, pages.Rewind(savepoint)
}

// Visitor receives a pair with its hash. The value is only valid during the call.
type Visitor func(b codec.Bucket, key string, value []byte, hash uint64)

// Read passes all pairs of a file to a recount and to a visitor, and removes the layout's own entry from meta.Others.
// The pairs are right only if the recount then matches the headers.
func Read(pages *boltcheck.File, meta *layout.Meta, recount *layout.Recount, visit Visitor) error {
	_, packed := meta.Others[packedKey]
	delete(meta.Others, packedKey)
	chunks := pages.Root().Bucket([]byte(chunksName))
	return pages.Walk(func(path []string, key, stored []byte) error {
		b := codec.Bucket(slices.Index(codec.BucketNames[:], path[0]))
		pair := func(key, value []byte) { visit(b, string(key), value, recount.Pair(b, key, value)) }
		switch {
		case b == codec.MetaBucket, packed && slices.Contains([]string{statsName, chunksName, garbageName}, path[0]):
			return nil
		case b < 0:
			return errors.New("no such bucket in this format")
		case b != codec.IdemBucket && packed:
			return readBlock(b, key, stored, chunks, pair)
		case b != codec.IdemBucket:
			pair(key, stored)
			return nil
		case len(path) != 2 || len(path[1]) != codec.NumberSize:
			return errors.New("key without a generation")
		}
		n := codec.ReadNumber(path[1])
		outcome := func(tuple, record []byte) { visit(b, codec.IdemKey(n, tuple), record, recount.Key(n, tuple, record)) }
		switch {
		case !packed:
			outcome(key, stored)
		case n > meta.Header.ExpiredGeneration: // an expired generation may still have awaited its deletion
			return readOutcomes(n, key, stored, outcome)
		}
		return nil
	})
}
