// Package plain is the layout of formats 1 to 3. Each key and value is stored directly in bbolt, without a checksum,
// so opening a file checks all of it. An idempotency key is stored under its entity name, command type and key.
package plain

import (
	"errors"
	"maps"
	"slices"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/inplace"
)

// File is an [inplace.Layout].
type File struct {
	inplace.File
	keys    map[uint64]layout.KeyCount
	filters *Filters
}

// Verify checks all pages of a file, and passes its content to a recount. It returns the filters for [Open].
func Verify(pages *boltcheck.File, length int64, meta *layout.Meta, recount *layout.Recount) (*Filters, error) {
	filters := &Filters{}
	return filters, pages.Walk(func(path []string, key, value []byte) error {
		switch b := codec.Bucket(slices.Index(codec.BucketNames[:], path[0])); {
		case b == codec.MetaBucket:
		case b < 0:
			return errors.New("no such bucket in this format")
		case b != codec.IdemBucket:
			recount.Pair(b, key, value)
		case len(path) != 2 || len(path[1]) != codec.NumberSize:
			return errors.New("key without a generation")
		default:
			// Size the filter for twice the current number of keys, to leave space for more. Cap that number by the
			// file's size, in case the count in the header is corrupt.
			n := codec.ReadNumber(path[1])
			filters.add(n, key, min(2*meta.Generations[n].GetKeys(), uint64(length)/boltcheck.ElementSize))
			recount.Key(n, key, value)
		}
		return nil
	})
}

// Open returns the layout of a verified file.
func Open(db layout.DB, meta *layout.Meta, filters *Filters) *File {
	return &File{inplace.NewFile(db, meta.Header.Format, meta.Header.ExpiredGeneration), meta.Keys(), filters}
}

// Reopened implements [inplace.Layout].
func (f *File) Reopened(db layout.DB) inplace.Layout {
	next := *f
	next.DB = db
	return &next
}

// Keys implements [layout.Layout].
func (f *File) Keys() map[uint64]layout.KeyCount { return f.keys }

// Sweep implements [layout.Layout]. A write leaves nothing to sweep.
func (f *File) Sweep(int64) (layout.Layout, error) { return f, nil }

// Status implements [layout.Layout].
func (f *File) Status() layout.Status {
	status := layout.Status{Scattered: f.Written}
	for _, count := range f.keys {
		status.Memory += int64(count.Keys) * bloomBytesPerKey
	}
	return status
}

// Write implements [layout.Layout].
func (f *File) Write(b *layout.Batch) (layout.Layout, error) {
	next := *f
	next.keys = (&layout.Meta{Generations: b.Generations}).Keys()
	w := writer{inplace.Writer{Batch: b, File: &next.File}, f.filters}
	if err := w.Run(w.writeBuckets, w.writeKeys, w.dropGenerations, w.WriteHeader); err != nil {
		return nil, err
	}
	f.filters.dropThrough(b.Header.ExpiredGeneration)
	return &next, nil
}

type writer struct {
	inplace.Writer
	filters *Filters
}

func (w *writer) writeBuckets() error {
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		if err := w.write(b, func(to *boltcheck.Bucket, key string, value []byte) error {
			if b == codec.OutboxBucket {
				to.SetFill(inplace.AscendingFill)
			}
			if value == nil {
				return to.Delete([]byte(key))
			}
			return to.Put([]byte(key), value)
		}); err != nil {
			return err
		}
	}
	return nil
}

// write calls put for each change to a bucket, in as many transactions as necessary.
func (w *writer) write(b codec.Bucket, put func(to *boltcheck.Bucket, key string, value []byte) error) error {
	limit := w.DirtyLimit()
	return w.InSteps(b, func(to *boltcheck.Bucket, change *block.Changes) (bool, error) {
		for {
			if err := put(to, change.Key(), change.Value().Value); err != nil {
				return false, err
			}
			if more := change.Next(); !more || to.DirtyBytes() >= limit {
				return more, nil
			}
		}
	})
}

// writeKeys writes the new idempotency keys, and the headers of their generations.
func (w *writer) writeKeys() error {
	var parent, to *boltcheck.Bucket // this transaction's IdemBucket, and its sub-bucket for one key generation
	current := ""
	// Size a new filter for the largest generation, so that it does not have to grow under steady load.
	expected := uint64(0)
	for g := range maps.Values(w.Generations) {
		expected = max(expected, g.Keys*5/4)
	}
	return w.write(codec.IdemBucket, func(idem *boltcheck.Bucket, key string, value []byte) (err error) {
		generation, n := key[:codec.NumberSize], codec.ReadNumber(key)
		if n <= w.Header.ExpiredGeneration {
			return nil // the key has expired before its flush
		}
		if generation != current || idem != parent {
			current, parent = generation, idem
			if err = layout.PutGeneration(w.Root, n, w.Generations[n]); err == nil {
				to, err = idem.Writable([]byte(generation))
			}
			if err != nil {
				return err
			}
		}
		tuple := []byte(key[codec.NumberSize:])
		w.filters.add(n, tuple, expected)
		return to.Put(tuple, value)
	})
}

func (w *writer) dropGenerations() error {
	_, err := w.DropGenerations(false)
	return err
}
