package extent

import (
	"fmt"

	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/layout"
)

// fill is how full bbolt leaves the pages of descriptors, whose keys are written in ascending order.
const fill = 0.9

// Tx is a bbolt transaction that adds and deletes extents. Its methods panic if the file is corrupt. After an
// error, the file must not be written again, because the extents in memory may have changed.
type Tx struct {
	// Root is the file's root bucket, for changes that must be atomic with those of the extents.
	Root *boltcheck.Bucket
	// Sum is the sum of the hashes of all descriptors.
	Sum uint64

	tx       *bolt.Tx
	all      *boltcheck.Bucket
	pageSize int
	added    []added
}

type added struct {
	extent *Extent
	bucket *boltcheck.Bucket
}

// Update calls change in a new transaction, and commits it. It takes and returns the sum of the descriptors' hashes.
func Update(db *bolt.DB, sum uint64, change func(*Tx) error) (uint64, error) {
	tx, err := db.Begin(true)
	if err != nil {
		return 0, err
	}
	defer func() { _ = tx.Rollback() }() // returns ErrTxClosed after a commit
	t := &Tx{Root: boltcheck.Root(tx), Sum: sum, tx: tx, pageSize: db.Info().PageSize}
	if t.all, err = t.Root.Writable([]byte(bucketName)); err != nil {
		return 0, err
	}
	t.all.SetFill(fill)
	if err := change(t); err != nil {
		return 0, err
	}
	if err := tx.Commit(); err != nil {
		return 0, err
	}
	for _, a := range t.added {
		a.extent.place(a.bucket.RootPage(), t.pageSize)
	}
	return t.Sum, nil
}

// Add stores a new extent, of which only the ID is set. It may use the spare capacity of the content.
func (t *Tx) Add(e *Extent, content, descriptor []byte) error {
	e.Size = paddedSize(len(content), t.pageSize)
	bucket, err := t.all.Writable(key(e.ID, contentTag))
	if err != nil {
		return err
	}
	t.added = append(t.added, added{e, bucket})
	content = append(content, make([]byte, e.Size-len(content))...)
	if err := bucket.Put([]byte(valueKey), content); err != nil {
		return err
	}
	return t.Describe(e, descriptor)
}

// Describe replaces the descriptor of an extent.
func (t *Tx) Describe(e *Extent, descriptor []byte) error {
	stored := encodeDescriptor(e.Size, descriptor)
	hash := descriptorHash(e.ID, stored)
	t.Sum += hash - e.hash
	e.hash = hash
	return t.all.Put(key(e.ID, descriptorTag), stored)
}

// Delete frees an extent that an earlier transaction has added. Later ones may overwrite it.
func (t *Tx) Delete(e *Extent, disk layout.Disk) error {
	// bbolt reads the head through its memory map. Reading it first keeps that from being a page fault that waits for
	// the disk, and keeps a damaged head from freeing the pages of other data.
	head := make([]byte, HeadSize())
	at := e.At - int64(len(head))
	if !disk.ReadCached(head, at) {
		if err := disk.Read(head, at); err != nil {
			panic(err)
		}
	}
	if err := e.CheckHead(head, t.pageSize); err != nil {
		panic(err)
	}
	name := key(e.ID, contentTag)
	if t.all.Bucket(name).RootPage() != e.page(t.pageSize) {
		panic(fmt.Errorf("extent %d has moved", e.ID))
	}
	t.Sum -= e.hash
	if err := t.all.DeleteBucket(name); err != nil {
		return err
	}
	disk.Evict(e.At, int64(e.Size))
	return t.all.Delete(key(e.ID, descriptorTag))
}
