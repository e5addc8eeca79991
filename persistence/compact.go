package persistence

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/cespare/xxhash/v2"

	"writ/internal/fault"
	"writ/internal/format"
	"writ/internal/mutant"
)

// compactStep is how many bytes of pairs a compaction copies while flushes wait.
const compactStep = 4 << 20

// ErrOldFormat says that a shard file cannot be compacted yet: older versions could not read it.
var ErrOldFormat = fmt.Errorf("the shard does not use format %d yet", format.Blocks)

// compaction copies the shard file into a new, packed one, in key order and in steps between
// flushes. Each flush also writes to the target what lies behind the copy's position, so the
// compaction holds no snapshot of the file and no backlog in memory. It belongs to the flusher.
type compaction struct {
	path   string
	target *shardFile
	step   int64
	// last is the last flush, without its level.
	last *batch
	// The position: all buckets before this one are copied, and its keys below next. Of a packed
	// file's idempotency keys, next is a generation, whose blocks below block are copied.
	bucket bucket
	next   string
	block  uint32

	ended bool
	err   error
}

// NeedsPacking reports whether the file has the layout of an older format although the shard
// uses a newer one. [Store.Compact] converts it.
func (s *Store) NeedsPacking() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.meta.Format >= format.Blocks && !s.file.packed && !s.file.empty
}

// Compact writes the store's content into a new file, which then takes the place of the shard
// file. That returns free pages to the file system, and leaves no trace of deleted data. Apply and
// reads go on meanwhile. It needs free space for the new file. If it fails, the store is as it was,
// unless it has found damage.
func (s *Store) Compact(ctx context.Context, pause Pause) error {
	return s.compact(ctx, compactStep, pause)
}

func (s *Store) compact(ctx context.Context, step int64, pause Pause) error {
	c := &compaction{path: s.cfg.Path + tempSuffix, step: step, bucket: buckets[0]}
	ended := false
	err := s.inFlusher(func() error { return s.beginCompaction(c) })
	for err == nil && !ended {
		if err = errors.Join(ctx.Err(), pause()); err == nil {
			err = s.inFlusher(func() error {
				s.stepCompaction(c)
				ended = c.ended
				return c.err
			})
		}
	}
	if err == nil {
		return nil
	}
	_ = s.inFlusher(func() error { // else closing the store ends it
		if s.compaction == c {
			s.endCompaction(err)
		}
		return nil
	})
	return fmt.Errorf("compact shard file: %w", err)
}

func (s *Store) beginCompaction(c *compaction) (err error) {
	switch {
	case s.compaction != nil:
		return errors.New("a compaction is under way")
	case s.Format() < format.Blocks:
		return ErrOldFormat
	}
	if err := os.WriteFile(c.path, nil, fileMode); err != nil {
		return err
	}
	if c.target, err = openBolt(c.path, func(*os.File) error { return nil }); err != nil {
		return errors.Join(err, os.Remove(c.path))
	}
	c.target.empty, c.target.filters, c.target.hashes = true, s.file.filters, new([bucketCount + 1]uint64)
	s.compaction = c
	s.flushNow()
	return c.err
}

// endCompaction gives up the compaction that is under way, if any.
func (s *Store) endCompaction(err error) {
	if c := s.compaction; c != nil {
		s.compaction = nil
		c.ended, c.err = true, errors.Join(err, guard(c.path, c.target.close), os.Remove(c.path))
	}
}

// mirror writes a flushed batch to the target of a compaction, as far as the copy has come.
func (s *Store) mirror(flushed *batch) {
	c := s.compaction
	if c == nil {
		return
	}
	last := *flushed
	last.level, last.stats, c.last = nil, nil, &last
	b := *flushed
	b.level = newLevel()
	for _, in := range buckets {
		flushed.level.trees[in].Scan(func(key string, it *item) bool {
			copied := in < c.bucket || in == c.bucket && key < c.next
			if copied && !mutant.Off(mutant.Mirror) {
				b.level.add(in, key, it)
			}
			return copied
		})
	}
	if err := c.write(&b); err != nil {
		s.endCompaction(err)
	}
}

func (l *level) add(b bucket, key string, it *item) {
	if l.set(b, key, it); b == idemBucket {
		l.addGeneration(number(key))
	}
}

// write turns a *Damage of the target into a plain error: the store's own file is healthy.
func (c *compaction) write(b *batch) error {
	err := guard(c.path, func() error {
		target, err := c.target.write(b)
		if err == nil {
			c.target = target
		}
		return err
	})
	if err != nil {
		return errors.New(err.Error())
	}
	return nil
}

func (s *Store) stepCompaction(c *compaction) {
	if c.ended {
		return
	}
	err := guard(s.cfg.Path, func() error {
		from := &view{active: newLevel(), file: s.file}
		defer from.close()
		b := *c.last
		b.level = c.read(from)
		return c.write(&b)
	})
	if err == nil {
		err = fault.Point(fault.Compacting)
	}
	copied := int(c.bucket) > bucketCount
	if err == nil && copied && !c.matches() {
		err = &Damage{Path: s.cfg.Path, What: "has content that does not match its hashes"}
	}
	switch {
	case err != nil:
		s.endCompaction(s.noticed(err))
	case copied:
		s.compaction, c.ended = nil, true
		c.target.hashes, c.target.written = nil, s.file.written
		c.err = s.swap(c.path, c.target, func() { _ = fault.Point(fault.Compacted) }, func() { s.useFile(c.target) })
		s.file.filters.recount(s.file.keys)
		if errors.Is(c.err, ErrFailed) {
			s.cfg.OnFailure(c.err)
		}
	}
}

// matches compares what was written with the head of the last flush.
func (c *compaction) matches() bool {
	hashes := *c.target.hashes
	for _, x := range c.target.keys {
		hashes[idemBucket] += x.hash
	}
	return !slices.ContainsFunc(buckets[:], func(b bucket) bool { return hashes[b] != hashOf(c.last.head, b) })
}

// read collects the pairs of one step, and moves the position.
func (c *compaction) read(from *view) *level {
	l := newLevel()
	var digest xxhash.Digest
	add := func(key string, value []byte) {
		l.add(c.bucket, key, &item{value: value, hash: pairHash(&digest, c.bucket, key, value)})
	}
	// walk is false if the step is full before the end.
	walk := func(prefix string) bool {
		at := from.cursor(c.bucket, prefix)
		for ok := at.seek(c.next); ok; ok = at.next() {
			if l.bytes >= c.step {
				c.next = at.key
				return false
			}
			add(at.key, at.value)
		}
		return true
	}
	for ; int(c.bucket) <= bucketCount; c.bucket, c.next = c.bucket+1, "" {
		if c.bucket != idemBucket {
			if !walk("") {
				return l
			}
			continue
		}
		for _, n := range slices.Sorted(maps.Keys(c.last.generations)) {
			if n < number(c.next) {
				continue
			}
			prefix, stored := idemKeyOf(n, nil), from.file.index(n)
			if prefix > c.next {
				c.next, c.block = prefix, 0
			}
			for ; stored != nil && c.block < stored.blocks; c.block++ {
				if l.bytes >= c.step {
					return l
				}
				from.parts(stored).outcomes(c.block, func(tuple, record []byte) bool {
					add(idemKeyOf(n, tuple), record)
					return true
				})
			}
			if !walk(prefix) {
				return l
			}
		}
	}
	return l
}
