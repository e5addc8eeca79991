package query

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/apps/journal"
	"writ/base/task"
)

const (
	// trimmedAtOnce is the number of shards whose journals are trimmed concurrently.
	trimmedAtOnce = 8
	// trimBatch is the number of entities in a step on an idle node.
	trimBatch = 512
	// trimTime is how long a round keeps trimming before the read models get their next turn.
	trimTime = 500 * time.Millisecond
)

// trim is one round's work on the journals of a kind and a tenant, in one shard.
type trim struct {
	backlog
	held     tenantShard
	progress *progress

	commits int
	// left is set if the latest page from the index was not empty.
	left bool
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
			lag = max(lag, t.progress.lag)
		}
		r.tasks.ReportLag(journal.RetentionTask, shard, lag)
	}
}

// trimPage trims the next page of entities, and reports whether that has made progress.
func (r *round) trimPage(ctx context.Context, t *trim) bool {
	began := time.Now()
	limit := r.tasks.Batch(journal.RetentionTask, trimBatch)
	commits := r.trimWave(ctx, t, limit)
	if commits == 0 {
		commits = r.trimOldest(ctx, t, limit)
	}
	if commits == 0 && !t.left {
		return false
	}
	t.commits += commits
	return r.tasks.Yield(ctx, journal.RetentionTask, task.Result{Class: task.Due, Items: commits, Took: time.Since(began)}) == nil && commits > 0
}

// trimWave trims the next page of a wave. It leaves stuck entities to trimOldest, which reports them.
func (r *round) trimWave(ctx context.Context, t *trim, limit int) (commits int) {
	page := t.progress.wave.nextPage(t.held.store, t.backlog, t.held.dueBound(), limit)
	if len(page) == 0 {
		return 0
	}
	return r.maintain(ctx, t.backlog, &progress{failed: true}, page)
}

// trimOldest trims the next page in the order of due times. A full page may be a part of a wave.
func (r *round) trimOldest(ctx context.Context, t *trim, limit int) (commits int) {
	p := t.progress
	page, err := p.nextPage(t.backlog, t.held, limit)
	t.left = err != nil || len(page) > 0
	p.lag = 0
	if err != nil || len(page) == 0 { // the store reports its own errors
		return 0
	}
	if due, _ := strconv.ParseInt(page[0].Value, 10, 64); due > 0 {
		p.lag = time.Duration(t.held.leadership.LogTime() - due)
	} else { // entries beyond RetainLast have no due time
		p.lag = time.Since(p.found)
	}
	if len(page) == limit {
		p.wave.resume(page[limit-1])
	}
	return r.maintain(ctx, t.backlog, p, page)
}

// dueBound returns the lowest index value that is not due yet.
func (h tenantShard) dueBound() string { return journal.DueValue(h.leadership.LogTime() + 1) }
