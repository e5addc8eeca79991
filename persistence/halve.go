package persistence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	bolt "go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"writ/internal/format"
	recordv1 "writ/proto/writ/record/v1"
)

// halveStep is how many bytes of pairs a halving copies while flushes wait.
const halveStep = 1 << 20

var (
	errSplitting = errors.New("the shard is being split")
	errAborted   = errors.New("the halving was aborted")
)

// Halving writes a store's content into two new files, divided by the hashes of the entities,
// while Apply goes on. It is a compaction with two targets: once they are copied, every flush keeps
// them up to date, so little is left to write at the seal. They are a cache. Whenever they were
// begun, [Halving.Finish] gives them the same content.
//
// After an error the files are gone, and the store is as it was, unless it has found damage.
// Installing a snapshot and closing the store end a halving too.
type Halving struct {
	store *Store
	c     *compaction
}

// Halve writes the files of both children at once, without pauses. Nobody may apply to the store
// meanwhile unless it is sealed. If it is not, it is divided as if its last entry were the seal.
func (s *Store) Halve(ctx context.Context, children [2]Child) error {
	h, err := s.BeginHalving(children)
	if err == nil {
		err = h.Copy(ctx, func() error { return nil })
	}
	if err == nil {
		err = h.Finish(children)
	}
	return err
}

// BeginHalving creates the files of two children. Their generations and configurations may still
// change. It ends any compaction or halving that is under way.
func (s *Store) BeginHalving(children [2]Child) (*Halving, error) {
	return s.beginHalving(children, halveStep)
}

func (s *Store) beginHalving(children [2]Child, step int64) (*Halving, error) {
	if !s.dividedBy(children) {
		return nil, fmt.Errorf("halve shard file: shards %d (%v) and %d (%v) do not divide shard %d (%v)",
			children[0].Shard, children[0].Range, children[1].Shard, children[1].Range, s.cfg.Shard, s.cfg.Range)
	}
	h := &Halving{s, &compaction{
		targets: []*target{{path: children[0].Path}, {path: children[1].Path}},
		middle:  children[0].Range.Last, step: step, bucket: buckets[0],
	}}
	if err := h.check(s.inFlusher(func() error {
		s.endCompaction(errSplitting)
		return s.beginCompaction(h.c)
	})); err != nil {
		return nil, err
	}
	return h, nil
}

// check ends the halving after an error.
func (h *Halving) check(err error) error {
	if err == nil {
		return nil
	}
	h.store.abort(h.c, err)
	return fmt.Errorf("halve shard file: %w", err)
}

// Abort deletes the files, unless they are finished.
func (h *Halving) Abort() { h.store.abort(h.c, errAborted) }

// Copy copies what is left to copy, and verifies that the halves add up to the store's hashes.
func (h *Halving) Copy(ctx context.Context, pause Pause) error {
	return h.check(h.store.copyAll(ctx, h.c, pause))
}

// Sync flushes the store, and with it the halves. It fails if the halving has ended.
func (h *Halving) Sync() error {
	return h.check(h.store.inFlusher(func() error {
		h.store.flush()
		return h.c.err
	}))
}

// Bytes is the size of both files so far.
func (h *Halving) Bytes() (size int64) {
	for _, t := range h.c.targets {
		if info, err := os.Stat(t.path); err == nil {
			size += info.Size()
		}
	}
	return size
}

// Finish turns the copied halves into the first snapshots of the children: complete shard files,
// synced and closed. Their index and term follow those of the seal.
func (h *Halving) Finish(children [2]Child) error {
	s, c := h.store, h.c
	return h.check(s.inFlusher(func() error {
		if c.ended || !c.copied() || !s.dividedBy(children) || children[0].Range.Last != c.middle {
			return cmp.Or(c.err, errors.New("the halves of these children are not ready"))
		}
		if err := s.finishHalves(c, children); err != nil {
			return s.noticed(err)
		}
		s.compaction, c.ended = nil, true
		return nil
	}))
}

// finishHalves runs in the flusher. It does not flush the store itself: the children would wait
// for that, and need nothing of it.
func (s *Store) finishHalves(c *compaction, children [2]Child) error {
	var shared *unowned
	last := &batch{generations: map[uint64]*recordv1.Generation{}}
	s.mu.Lock()
	last.level, last.head = s.active.snapshot(), proto.CloneOf(s.meta)
	for _, g := range s.generations {
		last.generations[g.number] = g.head()
	}
	s.mu.Unlock()
	err := guard(s.cfg.Path, func() error {
		v := &view{active: last.level, file: s.file}
		defer v.close()
		shared = v.unowned()
		return nil
	})
	if err == nil {
		c.setSync(false) // the heads follow at once, and their sync covers this write
		err = c.write(last)
		c.setSync(true)
	}
	if err == nil {
		err = s.checkCopy(c, last.head)
	}
	if err != nil {
		return err
	}
	portions := shared.divide(last.head, c.targets)
	return c.inBoth(func(i int, t *target) error {
		if err := t.finish(last, portions[i], children[i]); err != nil {
			return err
		}
		return t.guard(t.file.close)
	})
}

func (c *compaction) setSync(on bool) {
	for _, t := range c.targets {
		t.file.db.NoSync = !on
	}
}

// finish gives a half its share of what belongs to the whole shard, and its own head.
func (t *target) finish(parent *batch, share portion, child Child) error {
	head := packedHead(parent.head)
	if head.Seal != nil {
		head.Index, head.Term = head.Seal.Index, head.Seal.Term
	}
	// Terms must rise: timers and the stamps of deliveries compare them.
	head.Index, head.Term, head.Seal = head.Index+1, head.Term+1, nil
	head.ConfigurationIndex, head.Configuration = head.Index, child.Configuration
	head.Shard, head.RangeFirst, head.RangeLast, head.ReplicaGeneration = child.Shard, child.Range.First, child.Range.Last, child.Generation
	head.Counters, head.ChangeOffset = share.counters, changeNumber(parent.head)-share.counters.Changes
	return t.write(&batch{
		level: share.pairs, head: head, generations: parent.generations, stats: t.file.tally.stats.takeChanges(true),
		last: func(tx *bolt.Tx, file *shardFile) error {
			for _, b := range bucketsOf(head.Format) {
				head.Hashes[b-1] = file.writtenHash(b)
			}
			// A key of the other half may have moved a generation's time since it was written here.
			for _, x := range file.keys {
				if err := putSummed(tx, generationKey(x.generation), x.head(parent.generations[x.generation].GetAcceptedLast())); err != nil {
					return err
				}
			}
			return nil
		},
	})
}

// packedHead is a copy of a head, in a format that has splits. A shard that has been idle since
// the cluster's upgrade has an older one until its seal.
func packedHead(head *recordv1.ShardMeta) *recordv1.ShardMeta {
	head = proto.CloneOf(head)
	head.Format = max(head.Format, format.Splits)
	head.Hashes = append(head.Hashes, make([]uint64, len(bucketsOf(head.Format))-len(head.Hashes))...)
	return head
}

// divide sorts the pairs of a level by half. Those of the whole shard go to the first.
func (c *compaction) divide(l *level) [2]*level {
	halves := [2]*level{newLevel(), newLevel()}
	for _, b := range buckets {
		l.sorted(b).Scan(func(key string, it *item) bool {
			if hash, owned := ownerOf(b, key); owned && hash > c.middle {
				halves[1].add(b, key, it)
			} else {
				halves[0].add(b, key, it)
			}
			return true
		})
	}
	return halves
}

// inBoth works on both halves at once, so that their syncs overlap.
func (c *compaction) inBoth(work func(i int, t *target) error) error {
	var errs [2]error
	var both sync.WaitGroup
	for i, t := range c.targets {
		both.Go(func() { errs[i] = work(i, t) })
	}
	both.Wait()
	return errors.Join(errs[:]...)
}
