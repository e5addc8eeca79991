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
	recordv1 "writ/proto/writ/record/v1"
)

// compactStep is how many bytes of pairs a compaction copies while flushes wait.
const compactStep = 4 << 20

// ErrOldFormat says that a shard file cannot be compacted yet: older versions could not read it.
var ErrOldFormat = fmt.Errorf("the shard does not use format %d yet", format.Blocks)

// compaction copies the shard file into a new, packed one, in key order and in steps between
// flushes. Each flush also writes to the target what lies behind the copy's position, so the
// compaction holds no snapshot of the file and no backlog in memory. With two targets it halves
// the file (halve.go). It belongs to the flusher.
type compaction struct {
	targets []*target
	// middle is the last hash of the first of two targets.
	middle uint64
	step   int64
	// last is the last flush, without its level.
	last *batch
	// The position: all buckets before this one are copied, and its keys below next. Of a packed
	// file's idempotency keys, next is a generation, whose blocks below block are copied.
	bucket bucket
	next   string
	block  uint32
	// blocks is how many blocks of each generation a packed file had at the beginning; nil for a
	// plain file. Only those are copied, and flushes write all later keys to the targets. Keys are
	// appended, so a paced copy that followed them might never catch up.
	blocks map[uint64]uint32

	ended bool
	err   error
}

// target is a file that a compaction writes.
type target struct {
	path string
	file *shardFile // nil unless it is open
}

func (c *compaction) halves() bool { return len(c.targets) == 2 }

// copied reports whether the targets hold all that was flushed.
func (c *compaction) copied() bool { return int(c.bucket) > bucketCount }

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
	c := &compaction{targets: []*target{{path: s.cfg.Path + tempSuffix}}, step: step, bucket: buckets[0]}
	err := s.inFlusher(func() error {
		switch {
		case s.compaction != nil && s.compaction.halves() || s.Seal() != nil:
			return errSplitting
		case s.compaction != nil:
			return errors.New("a compaction is under way")
		case s.Format() < format.Blocks:
			return ErrOldFormat
		}
		return s.beginCompaction(c)
	})
	if err == nil {
		err = s.copyAll(ctx, c, pause)
	}
	if err != nil {
		s.abort(c, err)
		return fmt.Errorf("compact shard file: %w", err)
	}
	return nil
}

// copyAll takes the remaining steps of a compaction.
func (s *Store) copyAll(ctx context.Context, c *compaction, pause Pause) (err error) {
	for copied := false; err == nil && !copied; {
		if err = errors.Join(ctx.Err(), pause()); err == nil {
			err = s.inFlusher(func() error {
				s.stepCompaction(c)
				copied = c.copied()
				return c.err
			})
		}
	}
	return err
}

// abort ends a compaction, unless it has ended. If the store has failed, closing it does that.
func (s *Store) abort(c *compaction, cause error) {
	_ = s.inFlusher(func() error {
		if s.compaction == c {
			s.endCompaction(cause)
		}
		return nil
	})
}

func (s *Store) beginCompaction(c *compaction) error {
	s.compaction = c
	for _, t := range c.targets {
		if err := t.create(s.file.filters, c.halves()); err != nil {
			s.endCompaction(err)
			return err
		}
	}
	s.flushNow()
	if c.last == nil && !c.ended {
		s.endCompaction(ErrFailed)
	}
	if s.file.packed {
		c.blocks = make(map[uint64]uint32, len(s.file.keys))
		for _, x := range s.file.keys {
			c.blocks[x.generation] = x.blocks
		}
	}
	return c.err
}

func (t *target) create(filters *filterCache, half bool) error {
	if err := os.WriteFile(t.path, nil, fileMode); err != nil {
		return err
	}
	file, err := openBolt(t.path, func(*os.File) error { return nil })
	if err != nil {
		return errors.Join(err, os.Remove(t.path))
	}
	t.file, file.empty, file.filters, file.tally = file, true, filters, &tally{}
	if half {
		file.tally.counters = &recordv1.Counters{}
	}
	return nil
}

// endCompaction gives up the compaction that is under way, if any.
func (s *Store) endCompaction(err error) {
	c := s.compaction
	if c == nil {
		return
	}
	for _, t := range c.targets {
		if t.file != nil {
			err = errors.Join(err, guard(t.path, t.file.close), os.Remove(t.path))
		}
	}
	s.compaction, c.ended, c.err = nil, true, err
}

// mirror writes a flushed batch to the targets of a compaction, as far as the copy has come.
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
		flushed.level.sorted(in).Scan(func(key string, it *item) bool {
			copied := in < c.bucket || in == c.bucket && key < c.next || in == idemBucket && c.blocks != nil
			if copied {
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
	l.set(b, key, it)
	if b == idemBucket {
		l.addGeneration(number(key))
	}
}

// write gives each target its part of a batch.
func (c *compaction) write(b *batch) error {
	if !c.halves() {
		return c.targets[0].write(b)
	}
	levels, head := c.divide(b.level), packedHead(b.head)
	return c.inBoth(func(i int, t *target) error {
		return t.write(&batch{level: levels[i], head: head, generations: b.generations})
	})
}

func (t *target) write(b *batch) error {
	return t.guard(func() error {
		file, err := t.file.write(b)
		if err == nil {
			t.file = file
		}
		return err
	})
}

// guard turns a *Damage of the target into a plain error: the store's own file is healthy.
func (t *target) guard(access func() error) error {
	if err := guard(t.path, access); err != nil {
		return errors.New(err.Error())
	}
	return nil
}

func (s *Store) stepCompaction(c *compaction) {
	if c.ended || c.copied() {
		return
	}
	err := guard(s.cfg.Path, func() error {
		from := &view{active: newLevel(), file: s.file}
		defer from.close()
		b := *c.last
		b.level = c.read(from)
		return c.write(&b)
	})
	switch {
	case err != nil:
	case c.halves():
		err = fault.Point(fault.Halve)
	default:
		err = fault.Point(fault.Compacting)
	}
	if err == nil && c.copied() {
		err = s.checkCopy(c, c.last.head)
	}
	switch {
	case err != nil:
		s.endCompaction(s.noticed(err))
	case c.copied() && !c.halves():
		s.compaction, c.ended = nil, true
		t := c.targets[0]
		t.file.tally, t.file.written = nil, s.file.written
		c.err = s.swap(t.path, t.file, func() { _ = fault.Point(fault.Compacted) }, func() { s.useFile(t.file) })
		s.file.filters.recount(s.file.keys)
		if errors.Is(c.err, ErrFailed) {
			s.cfg.OnFailure(c.err)
		}
	}
}

// checkCopy verifies that what was written to the targets adds up to the hashes of a head.
func (s *Store) checkCopy(c *compaction, head *recordv1.ShardMeta) error {
	for _, b := range buckets {
		sum := uint64(0)
		for _, t := range c.targets {
			sum += t.file.writtenHash(b)
		}
		if sum != hashOf(head, b) {
			return &Damage{Path: s.cfg.Path, What: "has content that does not match its hashes"}
		}
	}
	return nil
}

// writtenHash is the hash of what a bucket of a target holds.
func (f *shardFile) writtenHash(b bucket) (sum uint64) {
	if b != idemBucket {
		return f.tally.hashes[b]
	}
	for _, x := range f.keys {
		sum += x.hash
	}
	return sum
}

// end is the block of a generation at which its copy ends.
func (c *compaction) end(x *keyIndex) uint32 {
	if c.blocks == nil { // the file was empty, and a flush has packed it since
		return x.blocks
	}
	return c.blocks[x.generation]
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
			for ; stored != nil && c.block < c.end(stored); c.block++ {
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
