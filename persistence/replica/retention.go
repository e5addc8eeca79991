package replica

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// This file bounds how long data stays in the log. Trimming by count and size leaves the
// entries of a quiet shard there for good, and pebble keeps trimmed entries in its files until
// it happens to rewrite them.

const (
	// DefaultLogRetention lets a daily backup still find the previous day's entries.
	DefaultLogRetention = 48 * time.Hour
	// purgeWait is how long followers and log archiving get to catch up. It outlasts the
	// longest interval between two restore points.
	purgeWait = 70 * time.Second
	purgePoll = 20 * time.Millisecond

	// The log's last index at a time (Unix nanoseconds). Being stored, it survives restarts.
	stableAgeIndex = "writ/age-index"
	stableAgeTime  = "writ/age-time"
)

// expireLogs removes entries that are older than LogRetention. Each shard has one mark, and
// once that is half the retention old, the entries before it go and a new mark is set. It also
// runs the purges that are asked for.
func (h *Host) expireLogs() {
	period := h.config.LogRetention / 2
	tick := time.NewTicker(min(period/4, time.Minute))
	defer tick.Stop()
	for {
		select {
		case <-h.ctx.Done():
			return
		case purge := <-h.purges:
			purge()
			continue
		case <-tick.C:
		}
		expired := false
		h.eachServing(func(r *Replica) { expired = r.expire(period) || expired })
		if !expired {
			continue
		}
		if err := h.log.scrub(h.ctx); err != nil && h.ctx.Err() == nil {
			h.logger.Warn("expired log entries are still in the log's files", slog.Any("error", err))
		}
	}
}

// eachServing calls do for one replica after another, and keeps each from closing meanwhile.
func (h *Host) eachServing(do func(*Replica)) {
	for _, r := range h.Replicas() {
		if state, _ := r.currentState(); state == Serving && r.enter() {
			_ = aside(func() error { // a failed log ends the goroutine, and is reported elsewhere
				do(r)
				return nil
			})
			r.busy.Done()
		}
	}
}

// expire reports whether the shard's mark was due and its entries are gone.
func (r *Replica) expire(period time.Duration) bool {
	index, at := r.log.number(stableAgeIndex), int64(r.log.number(stableAgeTime))
	age := time.Since(time.Unix(0, at))
	if age >= 0 && age < period {
		return false
	}
	due := at != 0 && age > 0
	if due && !r.dropBefore(index, time.Second) {
		return false // a follower or a backup needs them: next time
	}
	_, last := r.log.bounds()
	b := r.log.node.db.NewBatch()
	r.log.setNumber(b, stableAgeIndex, last)
	r.log.setNumber(b, stableAgeTime, uint64(time.Now().UnixNano()))
	r.log.node.commit(b)
	return due
}

// dropBefore trims the log to an index, and waits for a while until that is written.
func (r *Replica) dropBefore(index uint64, wait time.Duration) (dropped bool) {
	ctx, cancel := context.WithTimeout(r.ctx, wait)
	defer cancel()
	for r.log.holdsBefore(index) {
		_, last := r.log.bounds()
		r.trim(last + 1 - min(index, last))
		if !pause(ctx, purgePoll) {
			return !r.log.holdsBefore(index)
		}
	}
	return true
}

// holdsBefore asks the store itself: the bounds move before a trim is committed.
func (l *groupLog) holdsBefore(index uint64) (holds bool) {
	l.node.must("find log", func() error {
		it, err := l.node.db.NewIter(&pebble.IterOptions{LowerBound: l.key.log(0), UpperBound: l.key.log(index)})
		if err != nil {
			return err
		}
		holds = it.First()
		return it.Close()
	})
	return holds
}

// PurgeLog removes every shard's applied entries but the last, from the log and from its files,
// along with cached copies of shard files. It fails if a follower or a backup still needs some
// entries after a wait.
func (h *Host) PurgeLog(ctx context.Context) error {
	if h.log == nil {
		return h.lost
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	done := make(chan error, 1)
	select {
	case h.purges <- func() { done <- h.purge(ctx) }: // Close waits for that goroutine
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *Host) purge(ctx context.Context) error {
	var held []uint32
	over := time.Now().Add(purgeWait)
	h.eachServing(func(r *Replica) {
		if ctx.Err() != nil {
			return
		}
		r.copies.purge()
		if !r.dropBefore(r.applied.Load(), max(time.Until(over), time.Second)) {
			held = append(held, r.key.shard)
		}
	})
	if err := cmp.Or(ctx.Err(), h.log.scrub(ctx)); err != nil || len(held) == 0 {
		return err
	}
	return fmt.Errorf("the logs of shards %v keep old entries for a follower or a backup that is behind: try again when it has caught up", held)
}

// purge discards the latest copy, and stops keeping the log for copies that nobody reads any more.
// At worst, a follower that has just received one needs another.
func (c *copies) purge() {
	c.making.Lock()
	defer c.making.Unlock()
	c.discard()
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.older) == 0 {
		c.replica.log.pin(0, time.Time{})
	}
}

// scrubbing is the state that a [nodeLog] shares with its file system.
type scrubbing struct {
	// active keeps write-ahead logs from being recycled with their old content.
	active atomic.Bool
	fs     vfs.FS
	dir    string
}

// scrub rewrites the store's files without what has been deleted.
func (l *nodeLog) scrub(ctx context.Context) error {
	l.scrubbing.active.Store(true)
	defer l.scrubbing.active.Store(false)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	return aside(func() error {
		if failure := l.failure.Load(); failure != nil {
			return *failure
		}
		// Each flush starts a write-ahead log in place of the oldest one that waits for reuse.
		old, err := l.writeAheadLogs()
		for now := old; err == nil && slices.ContainsFunc(now, func(name string) bool { return slices.Contains(old, name) }); {
			if err = l.flush(ctx); err == nil {
				now, err = l.writeAheadLogs()
			}
		}
		if err == nil {
			err = l.db.Compact(ctx, []byte{}, bytes.Repeat([]byte{0xff}, logKeyLen+1), false)
		}
		// Replaced tables are deleted in the background.
		for err == nil && l.db.Metrics().Table.ObsoleteCount+l.db.Metrics().Table.ZombieCount > 0 {
			pause(ctx, purgePoll)
			err = ctx.Err()
		}
		return err
	})
}

func (l *nodeLog) flush(ctx context.Context) error {
	flushed, err := l.db.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		pause(ctx, purgePoll)
		return ctx.Err()
	case <-l.failed:
		return errEnded
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *nodeLog) writeAheadLogs() ([]string, error) {
	names, err := l.scrubbing.fs.List(l.scrubbing.dir)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") }), err
}

// scrubFS replaces a write-ahead log with an empty file while the store is scrubbed.
type scrubFS struct {
	vfs.FS
	*scrubbing
}

// ReuseForWrite implements vfs.FS.
func (s scrubFS) ReuseForWrite(before, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !s.active.Load() {
		return s.FS.ReuseForWrite(before, name, category)
	}
	if err := s.Remove(before); err != nil {
		return nil, err
	}
	return s.Create(name, category)
}

// Unwrap implements vfs.FS.
func (s scrubFS) Unwrap() vfs.FS { return s.FS }
