// Package inplace holds what the plain and the packed layout share. Both keep one bbolt bucket for each of a shard's
// buckets, with a nested one for each key generation, and change them in place.
package inplace

import (
	"bytes"

	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
)

// Layout is a [layout.Layout] that changes its file in place.
type Layout interface {
	layout.Layout
	// Base returns the shared part of the layout.
	Base() File
	// Reopened returns the same content in a file that was closed and opened again.
	Reopened(layout.DB) Layout
	// PrepareExpiry loads into the page cache the key generations that the next write will delete: those up to
	// and including the given number. The caller thus waits for the disk before the write begins, and not during it.
	PrepareExpiry(expired uint64)
}

// File describes a file as of one write.
type File struct {
	DB layout.DB
	// Format and Expired are copies of Format and ExpiredGeneration in the file's header.
	Format  uint32
	Expired uint64
	// Written is the size of the pages that the last write has changed.
	Written int64
	// Rewritten is an upper bound on the size of the pages that were written since the file was opened, and are
	// still in use.
	Rewritten int64

	savepoint *savepointLock
}

// NewFile returns the File for an open database whose header has the given format and expired generation.
func NewFile(db layout.DB, format uint32, expired uint64) File {
	return File{DB: db, Format: format, Expired: expired, savepoint: &savepointLock{}}
}

// Base implements [Layout].
func (f File) Base() File { return f }

// Close implements [layout.Layout]. It does nothing, because bbolt waits for the readers.
func (File) Close() {}

// PrepareExpiry implements [Layout].
func (f File) PrepareExpiry(expired uint64) {
	if expired <= f.Expired {
		return
	}
	r := Reader{DB: f.DB.Bolt}
	defer r.Close()
	for _, name := range ExpiredGenerations(r.Root(), expired) {
		r.Idem().Bucket(name).ReadAll()
	}
}

// ExpiredGenerations returns the bucket names of the key generations up to and including the given number.
func ExpiredGenerations(root *boltcheck.Bucket, expired uint64) (names [][]byte) {
	c, limit := BucketIn(root, codec.IdemBucket).Cursor(), codec.AppendNumber(nil, expired)
	for name, _ := c.First(); name != nil && bytes.Compare(name, limit) <= 0; name, _ = c.Next() {
		names = append(names, name)
	}
	return names
}

// BucketIn returns a read-only top-level bucket, or nil.
func BucketIn(root *boltcheck.Bucket, b codec.Bucket) *boltcheck.Bucket {
	return root.Bucket([]byte(codec.BucketNames[b]))
}

// Reader is the shared part of a [layout.Reader]. It keeps its read transaction until Close, because opening one
// costs more than a lookup.
type Reader struct {
	DB *bolt.DB
	// Read counts the bytes that were read since Reset.
	Read int
	// Optional is the first bucket that need not exist, or 0 if all must.
	Optional codec.Bucket

	tx      *bolt.Tx
	root    *boltcheck.Bucket
	buckets [codec.BucketCount + 1]*boltcheck.Bucket
}

// Reset implements [layout.Reader]. The mode has no effect, because all reads go through bbolt's memory map.
func (r *Reader) Reset(layout.Mode) { r.Read = 0 }

// BytesRead implements [layout.Reader].
func (r *Reader) BytesRead() int { return r.Read }

// Pin implements [layout.Reader]. It begins the read transaction, which keeps the file's pages from being reused.
func (r *Reader) Pin() {
	if r.tx != nil {
		return
	}
	tx, err := r.DB.Begin(false)
	codec.Must(err)
	r.tx = tx
	r.root = boltcheck.Root(tx)
}

// Close implements [layout.Reader].
func (r *Reader) Close() {
	if r.tx == nil {
		return
	}
	_ = r.tx.Rollback() // fails only if the transaction has ended
	r.tx, r.root = nil, nil
	clear(r.buckets[:])
}

// Root returns the root bucket.
func (r *Reader) Root() *boltcheck.Bucket {
	r.Pin()
	return r.root
}

// FileSize returns the size of the file.
func (r *Reader) FileSize() int64 {
	r.Pin()
	return r.tx.Size()
}

// Bucket returns a top-level bucket.
func (r *Reader) Bucket(b codec.Bucket) *boltcheck.Bucket {
	if r.buckets[b] == nil {
		r.buckets[b] = BucketIn(r.Root(), b)
		if r.buckets[b] == nil && (r.Optional == 0 || b < r.Optional) {
			panic(block.ErrMissing)
		}
	}
	return r.buckets[b]
}

// Idem returns the bucket that holds the key generations.
func (r *Reader) Idem() *boltcheck.Bucket { return r.Bucket(codec.IdemBucket) }
