package query

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/internal/base/task"
	"writ/internal/kinds/journal"
)

const (
	// trimmedAtOnce is the number of shards whose journals are trimmed concurrently.
	trimmedAtOnce = 8
	// trimTime is how long a round keeps trimming before the read models get their next turn.
	trimTime = 500 * time.Millisecond
)

// trim is one round's work on the journals of a kind and a tenant, in one shard.
type trim struct {
	backlog
	held     tenantShard
	progress *progress

	commits int
	// left is set if the latest page was not empty, and lag is then the time for which its first entity has been due.
	left bool
	lag  time.Duration
}

// trimAll removes the journal entries that are due, and reports how far that is behind.
func (r *round) trimAll(ctx context.Context) {
	until := time.Now().Add(trimTime)
	shards := slices.Sorted(maps.Keys(r.trims))
	var trimming errgroup.Group
	trimming.SetLimit(trimmedAtOnce)
	for _, shard := range shards {
		trimming.Go(func() error {
			for _, t := range r.trims[shard] {
				for more := true; more; {
					more = r.trimPage(ctx, t) && time.Now().Before(until)
				}
			}
			return nil
		})
	}
	_ = trimming.Wait() // none fails
	for _, shard := range r.rebuilder.trimmed {
		if r.trims[shard] == nil {
			r.tasks.ReportLag(journal.RetentionTask, shard, 0)
		}
	}
	r.rebuilder.trimmed = shards
	for _, shard := range shards {
		var lag time.Duration
		for _, t := range r.trims[shard] {
			if t.left || t.commits > 0 {
				r.record(t.backlog, t.progress, t.commits)
			}
			lag = max(lag, t.lag)
		}
		r.tasks.ReportLag(journal.RetentionTask, shard, lag)
	}
}

// trimPage trims the next page of entities, and reports whether that has made progress.
func (r *round) trimPage(ctx context.Context, t *trim) bool {
	began := time.Now()
	page, err := t.progress.nextPage(t.backlog, t.held, r.tasks.Batch(journal.RetentionTask, maintenancePage))
	t.left = err != nil || len(page) > 0
	t.lag = 0
	if err != nil || len(page) == 0 { // the store reports its own errors
		return false
	}
	if due, _ := strconv.ParseInt(page[0].Value, 10, 64); due > 0 {
		t.lag = time.Duration(t.held.leadership.LogTime() - due)
	} else { // entries beyond RetainLast have no due time
		t.lag = time.Since(t.progress.found)
	}
	commits := r.maintain(ctx, t.backlog, t.progress, page)
	t.commits += commits
	return r.tasks.Yield(ctx, journal.RetentionTask, task.Result{Class: task.Due, Items: commits, Took: time.Since(began)}) == nil && commits > 0
}
