package lsm

import (
	"maps"
	"slices"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/table"
)

// minEvicted is the size of the smallest table of idempotency keys that is dropped from the page cache. A smaller
// one will soon be merged.
const minEvicted = 64 << 10

// change builds the next version of a file.
type change struct {
	*store
	old, next *version
	reader    table.Reader
	builder   table.Builder

	// unwritten holds the extents that are complete, and not yet in the file.
	unwritten      []unwritten
	unwrittenBytes int64
	// blobs holds the blobs whose descriptors must be stored.
	blobs   map[uint64]blob
	dropped []garbage
}

type unwritten struct {
	extent              *extent.Extent
	content, descriptor []byte
	holdsKeys           bool // it belongs to a key generation
}

func (f *File) newChange() *change {
	return &change{
		store: f.store, old: f.version, next: f.version.successor(),
		reader: table.Reader{Disk: f.Disk, Cache: f.Cache}, blobs: map[uint64]blob{},
	}
}

func (c *change) add(t *tree, e *extent.Extent, content, descriptor []byte) {
	c.unwritten = append(c.unwritten, unwritten{e, content, descriptor, t.id.bucket == codec.IdemBucket})
	c.unwrittenBytes += int64(len(content))
}

func (c *change) dropTables(tables []*table.Table) {
	for _, t := range tables {
		c.dropped = append(c.dropped, garbage{t.Extent, t, c.next.number})
	}
}

func (c *change) putBlob(b blob) {
	c.blobs[b.extent.ID] = b
	c.next.blobs.Set(b.extent.ID, b)
}

func (c *change) dropBlob(b blob) {
	c.next.blobs.Delete(b.extent.ID)
	c.dropped = append(c.dropped, garbage{extent: b.extent, since: c.next.number})
}

// release notes that an entry of a tree no longer refers to a value.
func (c *change) release(t *tree, r reference) {
	b := c.next.blobOf(r)
	stored := r.stored()
	b.used -= stored
	b.saved -= r.size - stored
	t.blobUsed -= stored
	t.blobSaved -= r.size - stored
	t.blobWaste += stored
	c.putBlob(b)
	if b.used == 0 {
		t.blobWaste -= b.size
		c.dropBlob(b)
	}
}

// dropTree removes a tree with all its extents.
func (c *change) dropTree(t *tree) {
	for _, r := range t.runs {
		c.dropTables(r.tables)
	}
	c.old.blobs.Scan(func(_ uint64, b blob) bool {
		if b.tree == t.id {
			c.dropBlob(b)
		}
		return true
	})
	c.next.put(&tree{id: t.id})
}

// stage writes the complete extents, to free their memory. The catalog does not lead to them yet.
func (c *change) stage(noSync bool) error {
	defer c.forgetWritten()
	return c.commit(c.old, nil, noSync, c.write)
}

// publish writes the rest, and makes the next version the file's. The function "also" runs in the same transaction.
func (c *change) publish(f *File, noSync bool, also func(root *boltcheck.Bucket) error) (*File, error) {
	defer c.forgetWritten()
	err := c.commit(c.next, c.dropped, noSync, func(tx *extent.Tx) error {
		if err := c.write(tx); err != nil {
			return err
		}
		for _, id := range slices.Sorted(maps.Keys(c.blobs)) {
			if err := tx.Describe(c.blobs[id].extent, c.blobs[id].describe()); err != nil {
				return err
			}
		}
		return also(tx.Root)
	})
	if err != nil {
		return nil, err
	}
	c.Cache.Trim()
	return &File{store: c.store, version: c.next, headers: f.headers, plan: planFor(c.next, (*tree).wasteful)}, nil
}

func (c *change) write(tx *extent.Tx) error {
	for _, u := range c.unwritten {
		if err := tx.Add(u.extent, u.content, u.descriptor); err != nil {
			return err
		}
	}
	return nil
}

// forgetWritten frees the memory of the extents after their transaction. In a large file, it also drops those of
// idempotency keys from the page cache.
func (c *change) forgetWritten() {
	for _, u := range c.unwritten {
		if u.holdsKeys && u.extent.Size >= minEvicted && u.extent.At > 0 && c.outgrowsPageCache() {
			c.Disk.Evict(u.extent.At, int64(u.extent.Size))
		}
	}
	c.unwritten, c.unwrittenBytes = nil, 0
}

func (s *store) outgrowsPageCache() bool {
	info, err := s.db.Raw.Stat()
	return err == nil && info.Size() > s.PageCacheBytes()
}
