package replica

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"writ/base/syncutil"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
)

// This file purges the Raft log when an operator asks for it. retention.go removes entries by their age.

const (
	// PurgeWait is how long a purge should wait for followers and backups that still need log entries. It is longer
	// than the maximum interval at which a continuous backup archives the log, which is one minute.
	PurgeWait = 70 * time.Second
	// pollWait is how long [Host.PollPurge] waits. It is enough for a shard whose entries nobody needs.
	pollWait = 2 * time.Second
)

// PurgeLog removes all applied entries from every shard's log, and from the log's files, except for the last one with
// records and the changes of members after it. It also deletes cached copies of shard files. It fails if some entries
// are still needed after [PurgeWait].
func (h *Host) PurgeLog(ctx context.Context) error {
	waits, err := h.requestPurge(ctx, nil, PurgeWait)
	if err != nil || len(waits) == 0 {
		return err
	}
	return fmt.Errorf("the log keeps old entries for %s: try again later", DescribeWaits(waits))
}

// PollPurge is like [Host.PurgeLog], but soon returns what it still waits for. To continue the purge, pass that to the
// next call. The purge has ended when no waits are returned.
func (h *Host) PollPurge(ctx context.Context, waits []*nodev1.LogWait) ([]*nodev1.LogWait, error) {
	return h.requestPurge(ctx, waits, pollWait)
}

// DescribeWaits lists the reasons of some waits, each with its shards.
func DescribeWaits(waits []*nodev1.LogWait) string {
	shards := map[string][]string{}
	for _, w := range waits {
		shards[w.GetReason()] = append(shards[w.GetReason()], fmt.Sprint(w.GetShard()))
	}
	var parts []string
	for _, reason := range slices.Sorted(maps.Keys(shards)) {
		noun := "shard"
		if len(shards[reason]) > 1 {
			noun = "shards"
		}
		parts = append(parts, fmt.Sprintf("%s (%s %s)", reason, noun, strings.Join(shards[reason], ", ")))
	}
	return strings.Join(parts, ", and ")
}

// requestPurge runs a purge in the goroutine of expireLogs, so that Close waits for it.
func (h *Host) requestPurge(ctx context.Context, waits []*nodev1.LogWait, patience time.Duration) ([]*nodev1.LogWait, error) {
	if h.log == nil {
		return nil, h.lost
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()
	var left []*nodev1.LogWait
	done := make(chan error, 1)
	purge := func() {
		var err error
		left, err = h.purge(ctx, waits, patience)
		done <- err
	}
	select {
	case h.purges <- purge:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	select {
	case err := <-done:
		return left, err
	case <-ctx.Done(): // do not wait for the disk, because a stopping node waits for this call to return
		return nil, ctx.Err()
	}
}

// purge continues the given waits, or begins with all shards if there are none. It rewrites the log's files once
// nothing is left to wait for.
func (h *Host) purge(ctx context.Context, waits []*nodev1.LogWait, patience time.Duration) ([]*nodev1.LogWait, error) {
	if len(waits) == 0 {
		for _, r := range h.Replicas() {
			waits = append(waits, &nodev1.LogWait{Shard: r.Shard()})
		}
	}
	var end time.Time
	for round := 1; ; round++ {
		waits = h.trimForPurge(ctx, waits)
		end = cmp.Or(end, time.Now().Add(patience)) // the first round flushes every shard, which is no wait
		switch {
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case len(waits) == 0:
			return nil, h.log.Scrub(ctx)
		case time.Now().After(end):
			return waits, nil
		}
		syncutil.Sleep(ctx, syncutil.Backoff(round, trimPoll, pollWait/4))
	}
}

// trimForPurge trims the logs of some shards, and returns those that still have old entries. A wait without an index
// gets the shard's applied index.
func (h *Host) trimForPurge(ctx context.Context, waits []*nodev1.LogWait) (left []*nodev1.LogWait) {
	for _, before := range waits {
		r := h.Replica(before.GetShard())
		if r == nil || ctx.Err() != nil {
			continue
		}
		state, _ := r.currentState()
		w := &nodev1.LogWait{Shard: r.Shard(), Index: before.GetIndex(), Reason: fmt.Sprintf("a replica that is %s", state)}
		r.ifServing(func(r *Replica) {
			if w.GetIndex() == 0 {
				r.snapshotFiles.purge(ctx)
				w.Index = r.applied.Load()
			}
			w.Reason = r.purgeObstacle(w.GetIndex())
		})
		if w.GetReason() != "" {
			left = append(left, w)
		}
	}
	return left
}

// purgeObstacle trims the log, and returns what keeps the entries before index, or "" if they are gone.
func (r *Replica) purgeObstacle(index uint64) string {
	const backup = "a backup that has not read the log yet"
	// The file of a shard that has split cannot be compacted, so the replica itself must go.
	if seal := r.store.Seal(); seal != nil {
		if r.log.Keeps(seal.Index) {
			return backup
		}
		return "a split that has not ended"
	}
	if r.trimBefore(index) {
		return ""
	}
	index = r.trimTarget(index)
	limit := r.log.CatchUpLimit(r.size())
	switch r.log.RetainerBefore(index, limit) {
	case raftlog.Backup:
		return backup
	case raftlog.OwnSnapshot:
		return "a copy of the shard that is being sent to a follower or a backup"
	case raftlog.PeerSnapshot:
		return fmt.Sprintf("a follower that is receiving a snapshot, or has done so in the last %v", pinAfter)
	case raftlog.Nobody:
	}
	if needed, err := r.neededByFollowers(limit); err == nil && needed < index {
		return "a follower that is behind"
	}
	return "the disk"
}

// purge discards the latest cached copy of the shard file. Followers receive such copies as snapshots, so the
// log retains the entries that follow a copy. Unless a copy is still being read, purge allows those
// entries to be trimmed. At worst, a follower that has just received a copy will need another one.
func (c *snapshotFiles) purge(ctx context.Context) {
	select {
	case c.making <- struct{}{}:
		defer func() { <-c.making }()
	case <-ctx.Done():
		return
	}
	c.discard()
	c.replica.log.DropReleasedPins()
}
