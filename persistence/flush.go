package persistence

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/internal/fault"
	recordv1 "writ/proto/writ/record/v1"
)

// run is the flusher: it alone writes the file, one thing after the other.
func (s *Store) run() {
	defer close(s.done)
	tick := time.NewTicker(s.cfg.FlushInterval)
	defer tick.Stop()
	var put postponed
	// The ticker of an idle store stops: a node may have hundreds, and each would wake it
	// at another moment.
	var changed <-chan struct{} // not nil while it is stopped
	for {
		select {
		case <-tick.C:
			if !s.dirty() {
				tick.Stop()
				put, changed = postponed{}, s.changed
			} else if !s.postpone(&put) {
				put = postponed{}
				s.flush()
			}
		case <-changed:
			changed = nil
			tick.Reset(s.cfg.FlushInterval)
		case <-s.kick:
			put = postponed{}
			s.flush()
		case task := <-s.tasks:
			task()
		case <-s.closing:
			s.endCompaction(ErrClosed)
			s.flush()
			return
		}
	}
}

// inFlusher runs a task between two flushes, unless the store has failed or is closed.
func (s *Store) inFlusher(task func() error) error {
	done := make(chan error, 1)
	select {
	case s.tasks <- func() {
		s.mu.RLock()
		err := s.usable()
		s.mu.RUnlock()
		if err == nil {
			err = task()
		}
		done <- err
	}:
		return <-done
	case <-s.done:
		return ErrClosed
	}
}

// A flush costs by the pages that it touches, and a busy shard touches the same ones in every
// interval. So intervals share a flush as long as each brings new records: a few if there are
// busyRecords, and one more for each intervalBytes that the last flush wrote. A restart replays
// what was not flushed, which Config.FlushRecords and maxReplay bound.
const (
	busyRecords   = 200
	busyIntervals = 5
	maxIntervals  = 20
	intervalBytes = 256 << 10
	maxReplay     = 24 << 20
	// maxFlushCost is the heap that a flush may take per byte of Config.FlushBytes.
	maxFlushCost = 6
)

// postponed is how often a flush was put off, and the records it had then.
type postponed struct{ times, records int }

// postpone reports whether the flush that is due may wait for another interval.
func (s *Store) postpone(p *postponed) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	arrived, intervals := s.active.records-p.records, int(s.file.written/intervalBytes)
	if arrived >= busyRecords {
		intervals += busyIntervals
	}
	p.times, p.records = p.times+1, s.active.records
	return arrived > 0 && p.times < min(intervals, maxIntervals) && !s.full()
}

// full reports whether the active level must be flushed without delay. The caller holds mu.
func (s *Store) full() bool {
	l := s.active
	heap := float64(l.bytes) * max(1, s.state.flushCost/maxFlushCost)
	return l.records >= s.cfg.FlushRecords || l.logged >= maxReplay || heap >= float64(s.cfg.FlushBytes())
}

// noteChange says that there is something to flush. The caller holds mu.
func (s *Store) noteChange() {
	s.state.change++
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// askFlush asks for a flush, if none is asked for.
func (s *Store) askFlush() {
	select {
	case s.kick <- struct{}{}:
	default:
	}
}

// flush writes what was applied so far. A failure ends the store's changes and
// is reported once.
func (s *Store) flush() {
	if s.dirty() {
		s.flushNow()
	}
}

// flushNow writes a batch even if it has no changes.
func (s *Store) flushNow() {
	s.cfg.FlushDue()
	release := s.takeSlot()
	defer release()
	b := s.freeze()
	if b == nil {
		return
	}
	ended := s.cfg.Flushing()
	var file *shardFile
	err := guard(s.cfg.Path, func() (err error) {
		if err = fault.Point(fault.BeforeFlush); err == nil {
			file, err = s.file.write(b)
		}
		if err == nil && file.packed {
			err = file.manageCache(s.file, b.level, s.cfg.CacheBytes())
		}
		return err
	})
	if err == nil {
		err = fault.Point(fault.AfterFlush)
	}
	ended()
	if err != nil {
		s.giveUp(err)
		return
	}
	s.publish(file, b)
	s.mirror(b)
	if err := s.growMap(); err != nil {
		s.giveUp(err)
	}
}

// publish has readers look into the file for what a batch held.
func (s *Store) publish(file *shardFile, b *batch) {
	s.mu.Lock()
	s.useFile(file)
	s.frozen = nil
	s.state.flushed = b.position
	// Each page is held twice, as blocks and as a buffer. Every flush writes a few pages
	// whatever its size.
	s.state.flushCost = 2 * float64(file.written) / float64(max(b.level.bytes, 1<<20))
	s.tell()
	s.mu.Unlock()
	file.filters.recount(file.keys)
}

// useFile takes a file with the same content as the one before. The caller holds mu.
func (s *Store) useFile(file *shardFile) {
	s.file = file
	if file.packed {
		for _, g := range s.generations {
			g.seen = filter{}
		}
	}
}

func (s *Store) dirty() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.usable() == nil && s.state.change != s.state.flushed.change
}

// takeSlot waits for the node's flush slot. A store that is being closed does
// not wait, nor does one that is about to split: its commands would wait with it.
func (s *Store) takeSlot() (release func()) {
	if s.cfg.FlushSlot == nil || s.compaction != nil && s.compaction.copied() {
		return func() {}
	}
	select {
	case s.cfg.FlushSlot <- struct{}{}:
		return func() { <-s.cfg.FlushSlot }
	case <-s.closing:
		return func() {}
	}
}

// freeze puts a new level on top of the active one. Apply goes on at once.
func (s *Store) freeze() *batch {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.usable() != nil {
		return nil
	}
	b := &batch{
		level:       s.active,
		head:        proto.CloneOf(s.meta),
		generations: make(map[uint64]*recordv1.Generation, len(s.generations)),
		stats:       s.indexStats.takeChanges(s.compaction != nil && s.compaction.last == nil),
		position:    position{change: s.state.change, index: s.meta.Index, term: s.meta.Term},
	}
	for _, g := range s.generations {
		b.generations[g.number] = g.head()
	}
	s.frozen, s.active = s.active, newLevel()
	select {
	case <-s.kick: // it was about the level that is frozen now
	default:
	}
	return b
}

// WaitFlushed waits until the file stands for index, and asks for a flush if it does
// not yet. If index is above the last applied one, the entries between hold nothing
// for Apply or have not been applied yet; then it waits for the flush of everything
// that was applied before the call.
func (s *Store) WaitFlushed(ctx context.Context, index uint64) error {
	s.mu.RLock()
	want := s.state.change
	flushed, news, err := s.state.flushed, s.news, s.usable()
	s.mu.RUnlock()
	if flushed.index >= index || flushed.change >= want {
		return nil
	}
	for err == nil {
		s.askFlush()
		select {
		case <-news:
		case <-ctx.Done():
			return ctx.Err()
		}
		s.mu.RLock()
		flushed, news, err = s.state.flushed, s.news, s.usable()
		s.mu.RUnlock()
		if flushed.change >= want {
			return nil
		}
	}
	return errors.Join(err)
}
