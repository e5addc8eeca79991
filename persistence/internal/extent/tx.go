package extent

import (
	"fmt"
	"io"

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

// ReadHead reads and checks the head of an extent, and must precede Delete. bbolt reads the head through its memory map,
// where a wait for the disk would be a page fault, and a damaged head would make it free the pages of other data.
func (t *Tx) ReadHead(e *Extent, disk layout.Disk) error {
	if t.all.Bucket(key(e.ID, contentTag)).RootPage() != e.page(t.pageSize) {
		panic(fmt.Errorf("extent %d has moved", e.ID))
	}
	head := make([]byte, HeadSize())
	at := e.At - int64(len(head))
	if !disk.ReadCached(head, at) {
		if err := disk.Read(head, at); err != nil {
			return err
		}
	}
	return e.CheckHead(head, t.pageSize)
}

// RewriteHead lets Delete free an extent for which ReadHead has failed. It destroys the content: it writes the whole
// first page, because the kernel would have to read a page of which only a part changes.
func (t *Tx) RewriteHead(e *Extent, file io.WriterAt) error {
	page := boltcheck.LoneValuePage(e.page(t.pageSize), t.pageSize, []byte(valueKey), e.Size)
	_, err := file.WriteAt(page, e.At-int64(HeadSize()))
	return err
}

// Delete frees an extent that an earlier transaction has added. Later ones may overwrite it.
func (t *Tx) Delete(e *Extent) error {
	t.Sum -= e.hash
	if err := t.all.DeleteBucket(key(e.ID, contentTag)); err != nil {
		return err
	}
	return t.all.Delete(key(e.ID, descriptorTag))
}
