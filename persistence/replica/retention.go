package replica

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"writ/base/syncutil"
)

// This file limits how long data stays in the Raft log. Without this limit, old data could stay for two
// reasons. First, the usual trimming by count and size never removes the entries of a quiet shard. Second,
// Pebble, which stores the log, keeps trimmed entries in its files until it happens to rewrite those files.

const (
	// DefaultLogRetention is the default of Config.LogRetention. It is long enough for a daily backup to find
	// the previous day's entries.
	DefaultLogRetention = 48 * time.Hour
	trimPoll            = 20 * time.Millisecond
	// ageSaves is the number of times per expiry period that the age of a log's entries is saved to disk. The
	// period is half of LogRetention (see Host.expireLogs), so by default the age is saved every ten minutes.
	// After a restart, the time since the last save does not count toward the age.
	ageSaves = 144
)

// expireLogs runs until the host closes, and removes log entries that are older than LogRetention. It also
// runs the purges that [Host.requestPurge] sends.
//
// To track age, each shard's log stores an age mark: the log's last index at some moment, and how long the
// replica has run since that moment. When that time reaches half of LogRetention, the entries before the
// index are removed, and a new mark is set. Every entry is therefore removed within two such periods. The
// time is measured with the monotonic clock, so that a step of the wall clock removes nothing early.
func (h *Host) expireLogs() {
	period := h.config.LogRetention / 2
	tick := time.NewTicker(min(period/4, time.Minute))
	defer tick.Stop()
	for scrubbed := time.Now(); ; {
		select {
		case <-h.ctx.Done():
			return
		case purge := <-h.purges:
			purge()
			continue
		case <-tick.C:
		}
		// The log's files may hold the entries of replicas that have all moved away.
		expired := len(h.Replicas()) == 0 && time.Since(scrubbed) >= period
		h.eachServing(func(r *Replica) {
			r.log.SaveHolds() // forget the backups that have fallen silent
			expired = r.expire(period) || expired
		})
		if !expired {
			continue
		}
		scrubbed = time.Now()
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
	for !r.trimBefore(index) {
		if !syncutil.Sleep(ctx, trimPoll) {
			return !r.log.HoldsBefore(r.trimTarget(index))
		}
	}
	return true
}

// trimBefore reports whether the entries before index are gone from the log store. If not, it starts to remove them.
func (r *Replica) trimBefore(index uint64) (gone bool) {
	index = r.trimTarget(index)
	if !r.log.HoldsBefore(index) {
		return true
	}
	_, last := r.log.Bounds()
	r.trim(last + 1 - min(index, last))
	return false
}

// trimTarget lowers an applied index to that of the last entry with records. Only such entries hold data, and the log
// cannot be trimmed beyond that one, because a change of members does not advance the shard file's index.
func (r *Replica) trimTarget(index uint64) uint64 {
	if r.applied.Load() < index {
		return index
	}
	return min(index, r.store.Meta().GetIndex())
}
