package persistence

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/filecopy"
	"writ/persistence/internal/layout"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// splitStep is the number of bytes that a split copies at a time. The store can flush between these steps.
const splitStep = 4 << 20

var (
	errSplitting = errors.New("the shard is being split")
	errAborted   = errors.New("the split was aborted")
)

// Child describes one of the two shards that replace a parent shard in a split.
type Child = codec.Child

// SealOf returns the record that ends a shard and names its two children.
func SealOf(children [2]Child) *recordv1.Seal { return codec.SealOf(children) }

// ChildrenOf returns the children that a seal names. The seal must have been accepted by Apply.
func ChildrenOf(seal *recordv1.Seal) [2]Child { return codec.ChildrenOf(seal) }

// RangeOf returns the range of entity hashes that a shard file covers.
func RangeOf(header *recordv1.ShardMeta) sharding.Range { return codec.RangeOf(header) }

// Range returns the range of entity hashes that the shard covers.
func (s *Store) Range() sharding.Range { return s.cfg.Range }

// Seal returns the record that has ended the shard in a split, or nil if the shard has not split. The caller
// must not change it.
func (s *Store) Seal() *recordv1.Seal { return s.seal.Load() }

// CheckSeal returns a NOT_EXECUTED error if the shard has been split (sealed). The store refuses all records
// and reads with this error, for which [Refused] returns "sealed".
func (s *Store) CheckSeal() error { return s.checkSeal() }

// Split divides a store's content between the files of two children, by entity hash, while Apply
// continues. After the initial copy, every flush keeps both files up to date, so little is left to
// write when the shard is sealed. [Split.Finish] gives the files the same content on every replica,
// no matter when the copy began.
//
// An error deletes the files and leaves the store unchanged, unless the copy has found corruption.
// Installing a snapshot or closing the store also ends the copy.
type Split struct {
	flusher *flusher
	copying *copying
}

// Halve performs a whole split at once: it writes and finishes the files of both children, without
// throttling. It also works on a store that is not sealed, which it splits as if the last applied entry were
// the Seal record. In that case the caller must not apply entries until Halve returns.
func (s *Store) Halve(ctx context.Context, children [2]Child) error {
	sp, err := s.BeginSplit(children)
	if err == nil {
		err = sp.Copy(ctx, func() error { return nil })
	}
	if err == nil {
		err = sp.Finish(children)
	}
	return err
}

// BeginSplit starts a split by creating the files of two child shards. The children's Generation and
// Configuration may still change until [Split.Finish]. BeginSplit aborts any compaction or split that is in
// progress.
func (s *Store) BeginSplit(children [2]Child) (*Split, error) {
	return s.flusher.beginSplit(children, splitStep)
}

func (f *flusher) beginSplit(children [2]Child, step int64) (*Split, error) {
	if !codec.Divides(children, f.cfg.Shard, f.cfg.Range) {
		return nil, fmt.Errorf("split shard file: shards %d (%v) and %d (%v) do not divide shard %d (%v)",
			children[0].Shard, children[0].Range, children[1].Shard, children[1].Range, f.cfg.Shard, f.cfg.Range)
	}
	sp := &Split{f, &copying{Copy: filecopy.NewSplit(children, step)}}
	if err := sp.abortOn(f.do(func() error {
		f.endCopy(errSplitting)
		return f.beginCopy(sp.copying)
	})); err != nil {
		return nil, err
	}
	return sp, nil
}

// abortOn ends the copy if err is not nil.
func (sp *Split) abortOn(err error) error {
	if err == nil {
		return nil
	}
	sp.flusher.abortCopy(sp.copying, err)
	return fmt.Errorf("split shard file: %w", err)
}

// Abort cancels the split and deletes the children's files. It does nothing once [Split.Finish] has
// succeeded.
func (sp *Split) Abort() { sp.flusher.abortCopy(sp.copying, errAborted) }

// Copy copies the remaining data into the children's files. It then verifies that the sum of the children's
// hashes equals the parent's hash.
func (sp *Split) Copy(ctx context.Context, pause Pause) error {
	return sp.abortOn(sp.flusher.copyAll(ctx, sp.copying, pause))
}

// Sync flushes the store, which also updates the children's files. It returns an error if the split has
// failed or been aborted.
func (sp *Split) Sync() error {
	return sp.abortOn(sp.flusher.do(func() error {
		sp.flusher.flush()
		return sp.copying.err
	}))
}

// Bytes returns the current size of both files.
func (sp *Split) Bytes() int64 { return sp.copying.Bytes() }

// Finish turns the copied files into the children's first snapshots: complete shard files, synced and
// closed. Their index and term are one higher than those of the seal.
func (sp *Split) Finish(children [2]Child) error {
	f, c := sp.flusher, sp.copying
	return sp.abortOn(f.do(func() error {
		if c.ended || !c.ReadyFor(children) || !codec.Divides(children, f.cfg.Shard, f.cfg.Range) {
			return cmp.Or(c.err, errors.New("the files of these children are not ready"))
		}
		// Write the unflushed changes directly to the children, so that they do not have to wait for the
		// parent's flush.
		f.mu.Lock()
		last := &layout.Batch{
			Level:       f.active.Snapshot(),
			Header:      proto.CloneOf(f.machine.Header),
			Generations: f.machine.Generations.Headers(),
		}
		f.mu.Unlock()
		if err := c.FinishSplit(f.file, last, children); err != nil {
			return f.failIfCorrupt(err)
		}
		f.copying, c.ended = nil, true
		return nil
	}))
}
