package replica

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"writ/internal/base/util/pause"
	"writ/persistence/replica/internal/syncutil"
)

// This file limits how long data stays in the Raft log. Without this limit, old data could stay for two
// reasons. First, the usual trimming by count and size never removes the entries of a quiet shard. Second,
// Pebble, which stores the log, keeps trimmed entries in its files until it happens to rewrite those files.

const (
	// DefaultLogRetention is the default of Config.LogRetention. It is long enough for a daily backup to find
	// the previous day's entries.
	DefaultLogRetention = 48 * time.Hour
	// purgeWait is how long PurgeLog waits for followers and backups that still need log entries. It is longer
	// than the maximum interval at which a continuous backup archives the log, which is one minute.
	purgeWait = 70 * time.Second
	purgePoll = 20 * time.Millisecond
	// ageSaves is the number of times per expiry period that the age of a log's entries is saved to disk. The
	// period is half of LogRetention (see Host.expireLogs), so by default the age is saved every ten minutes.
	// After a restart, the time since the last save does not count toward the age.
	ageSaves = 144
)

// expireLogs runs until the host closes, and removes log entries that are older than LogRetention. It also
// runs the purges that PurgeLog requests.
//
// To track age, each shard's log stores an age mark: the log's last index at some moment, and how long the
// replica has run since that moment. When that time reaches half of LogRetention, the entries before the
// index are removed, and a new mark is set. Every entry is therefore removed within two such periods. The
// time is measured with the monotonic clock, so that a step of the wall clock removes nothing early.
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
		h.eachServing(func(r *Replica) {
			r.log.SaveHolds() // forget the backups that have fallen silent
			expired = r.expire(period) || expired
		})
		if !expired {
			continue
		}
		if err := h.log.Scrub(h.ctx); err != nil && h.ctx.Err() == nil {
			h.logger.Warn("expired log entries are still in the log's files", slog.Any("error", err))
		}
	}
}

// eachServing calls do for each serving replica in turn, and keeps that replica from closing meanwhile.
func (h *Host) eachServing(do func(*Replica)) {
	for _, r := range h.Replicas() {
		r.ifServing(do)
	}
}

// ifServing calls do if the replica is serving, and keeps it from closing meanwhile.
func (r *Replica) ifServing(do func(*Replica)) {
	if state, _ := r.currentState(); state == Serving && r.enter() {
		defer r.busy.Done()
		_ = syncutil.Isolate(func() error { // a failed log store calls runtime.Goexit; the failure is reported elsewhere
			do(r)
			return nil
		})
	}
}

// expire removes old entries from the log, and reports whether it did. The log stores an age mark: its last
// index at some earlier moment. Once the mark is as old as the given period, expire removes the entries before
// that index, and stores a new mark.
func (r *Replica) expire(period time.Duration) bool {
	now := time.Now()
	r.ageSavedAt = cmp.Or(r.ageSavedAt, now)
	index, age, marked := r.log.AgeMark()
	unsaved := now.Sub(r.ageSavedAt)
	switch {
	case !marked:
	case age+unsaved < period:
		if unsaved >= period/ageSaves {
			r.log.SetAge(age + unsaved)
			r.ageSavedAt = now
		}
		return false
	case !r.dropBefore(r.ctx, index, time.Second):
		return false // try again later, because a follower or a backup still needs the entries
	}
	r.log.SetAgeMark(time.Now())
	r.ageSavedAt = time.Now()
	return marked
}

// dropBefore removes the log entries before index. It waits at most the given duration for them to be gone
// from the log store, and reports whether they are. It also stops waiting when ctx ends or the replica closes.
func (r *Replica) dropBefore(ctx context.Context, index uint64, wait time.Duration) (dropped bool) {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	for r.log.HoldsBefore(index) {
		_, last := r.log.Bounds()
		r.trim(last + 1 - min(index, last))
		if !pause.For(ctx, purgePoll) {
			return !r.log.HoldsBefore(index)
		}
	}
	return true
}

// PurgeLog removes all applied entries except the last one from every shard's log, and from the log's files.
// It also deletes cached copies of shard files. It fails if, after a wait, a follower or a backup still needs
// some entries.
func (h *Host) PurgeLog(ctx context.Context) error {
	if h.log == nil {
		return h.lost
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	done := make(chan error, 1)
	select {
	case h.purges <- func() { done <- h.purge(ctx) }: // the purge runs in the goroutine of expireLogs, so that Close waits for it
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done(): // do not wait for the disk, because a stopping node waits for this call to return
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
		r.copies.purge(ctx)
		if !r.dropBefore(ctx, r.applied.Load(), max(time.Until(over), time.Second)) {
			held = append(held, r.key.Shard)
		}
	})
	if err := cmp.Or(ctx.Err(), h.log.Scrub(ctx)); err != nil || len(held) == 0 {
		return err
	}
	return fmt.Errorf("the logs of shards %v keep old entries for a follower or a backup that is behind: try again when it has caught up", held)
}

// purge discards the latest cached copy of the shard file. Followers receive such copies as snapshots, so the
// log retains the entries that follow a copy. Unless a copy is still being read, purge allows those
// entries to be trimmed. At worst, a follower that has just received a copy will need another one.
func (c *copies) purge(ctx context.Context) {
	select {
	case c.making <- struct{}{}:
		defer func() { <-c.making }()
	case <-ctx.Done():
		return
	}
	c.discard()
	c.replica.log.DropReleasedPins()
}
