package packed

import (
	"math"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/legacy/block"
	"writ/persistence/internal/legacy/inplace"
)

// writer changes a packed file.
type writer struct {
	inplace.Writer
	file   *File              // the state of the file after the write
	chunks *block.ChunkWriter // nil if the format has no chunks
	// creates is true during the transaction that turns an empty file into a packed one.
	creates bool
}

func (f *File) newWriter(b *layout.Batch) *writer {
	w := &writer{file: new(*f)}
	w.Writer = inplace.Writer{Batch: b, File: &w.file.File, StoresFreelist: true, Began: w.began}
	return w
}

func (w *writer) began() {
	w.noteGarbage()
	w.creates = false
	if w.file.sweeps() {
		w.chunks = block.NewChunkWriter(w.Root)
	}
}

// noteGarbage must be called after each transaction.
func (w *writer) noteGarbage() { w.file.garbage = w.file.garbage || w.chunks.Discarded() }

// Write implements [layout.Layout].
func (f *File) Write(b *layout.Batch) (layout.Layout, error) {
	w := f.newWriter(b)
	if err := w.Run(w.create, w.writeBuckets, w.writeKeys, w.dropGenerations, w.WriteHeader); err != nil {
		return nil, err
	}
	w.noteGarbage()
	w.file.evictOutcomes(f)
	w.file.keys.TrimFilters()
	return w.file, nil
}

// create turns an empty file into a packed one.
func (w *writer) create() error {
	if w.file.created {
		return nil
	}
	w.creates, w.file.created = true, true
	for _, b := range codec.Buckets[:codec.PurgeBucket] {
		to, err := w.Bucket(b)
		if err == nil && b != codec.IdemBucket {
			err = block.Create(to, uint32(b))
		}
		if err != nil {
			return err
		}
	}
	to, err := w.Root.Writable([]byte(statsName))
	if err == nil {
		err = block.Create(to, statsSeed)
	}
	if err != nil {
		return err
	}
	return layout.PutEntry(w.Root, MarkerKey, nil)
}

// writeBuckets writes the batch's changes, except for the idempotency keys (see writeKeys).
func (w *writer) writeBuckets() error {
	blocks := block.Writer{MaxDirty: w.DirtyLimit()}
	for _, b := range codec.Buckets {
		if b == codec.IdemBucket {
			continue
		}
		// Only a file that awaits its conversion gets this bucket, because older versions refuse it.
		missing := b == codec.FinishedBucket && w.Level.Sorted(b).Len() > 0 && inplace.BucketIn(w.Root, b) == nil
		if err := w.InSteps(b, func(to *boltcheck.Bucket, change *block.Changes) (bool, error) {
			created := w.creates || missing
			if missing {
				missing = false
				if err := block.Create(to, uint32(b)); err != nil {
					return false, err
				}
			}
			if w.Append {
				to.SetFill(inplace.AscendingFill)
			}
			blocks.Chunks = w.chunks
			return blocks.Write(to, uint32(b), created, change)
		}); err != nil {
			return err
		}
	}
	if w.Stats == nil || w.Stats.Len() == 0 {
		return nil
	}
	to, err := w.Root.Writable([]byte(statsName))
	if change := w.Stats.Iter(); err == nil && change.First() {
		_, err = (&block.Writer{MaxDirty: math.MaxInt64}).Write(to, statsSeed, w.creates, &change)
	}
	return err
}

// writeKeys appends the new idempotency keys, and updates the headers of their generations.
func (w *writer) writeKeys() error {
	idem, err := w.Bucket(codec.IdemBucket)
	if err != nil {
		return err
	}
	keys, changed, err := w.file.keys.Write(idem, w.Level, w.Header.ExpiredGeneration)
	if err != nil {
		return err
	}
	w.file.keys = keys
	if w.AllGenerations {
		changed = keys.All()
	}
	for _, x := range changed {
		header := x.Header(w.Generations[x.Generation].GetAcceptedLast())
		if err := layout.PutGeneration(w.Root, x.Generation, header); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) dropGenerations() error {
	found, err := w.DropGenerations(w.file.sweeps())
	w.file.garbage = w.file.garbage || found && w.file.sweeps()
	return err
}
