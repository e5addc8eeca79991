package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
	"writ/internal/api/route"
	nodev1 "writ/proto/writ/node/v1"
)

// A cluster that runs on copies of another's disks has the same id. So a backup also compares the cluster's history
// with the newest backup of its location, which it would otherwise supersede.

// contradictionError reports that a cluster cannot have had the state that the newest backup holds.
type contradictionError struct {
	url, backup, finding string
}

func (e *contradictionError) Error() string {
	return fmt.Sprintf("the cluster's history contradicts that of backup %s in %q: %s. Either this cluster or the one that made that backup runs on copies of disks, "+
		"or has lost commands. Nothing was written or removed: back this cluster up to a new location", e.backup, e.url, e.finding)
}

// comparison is [Archive.relates] or [Archive.relatesIfAvailable].
type comparison func(ctx context.Context, o Options, backup *Listed, cut *Cut) (related bool, err error)

// relatesIfAvailable is like [Archive.relates], but gives up soon, and fails only for a contradiction. It lets
// [Archive.Run] start while a shard is down. Each recovery point and each backup compares the logs again.
func (a *Archive) relatesIfAvailable(ctx context.Context, o Options, backup *Listed, cut *Cut) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	related, err := a.relates(ctx, o, backup, cut)
	if _, contradicts := errors.AsType[*contradictionError](err); contradicts {
		return false, err
	}
	return related && err == nil, nil
}

// relates reports whether a cut is known to belong to the cluster's history, because all logs continue it, or because the
// cluster has a note of its backup. It returns a *contradictionError if a log proves the opposite.
// The cut is the backup's latest one.
func (a *Archive) relates(ctx context.Context, o Options, backup *Listed, cut *Cut) (bool, error) {
	// Read the state after the listing, which may hold a backup that another process has just finished.
	meta, err := o.readMetaFor(ctx, *cut)
	if err != nil {
		return false, err
	}
	noted := meta.GetBackups().GetBackup() == backup.cut.Time.UnixNano()
	c := a.newClient(o, *cut)
	c.cut.Meta, c.leaderOnly = meta, true
	var unmatched atomic.Bool
	err = parallel(ctx, len(cut.Shards), func(ctx context.Context, i int) error {
		matches, err := c.matches(ctx, cut.Shards[i])
		if !matches {
			unmatched.Store(true)
		}
		return err
	})
	return noted || !unmatched.Load(), err
}

// replayTimeout is how long a restarted leader of the meta group may take to apply its log.
const replayTimeout = callTimeout / 2

// readMetaFor returns the meta state. It waits briefly for one that has all shards of a cut, because a leader that has
// just restarted may answer with a state from before a split.
func (o Options) readMetaFor(ctx context.Context, cut Cut) (_ *nodev1.MetaState, err error) {
	unplaced := func(s ShardCut) bool { return cut.placementOf(s.Shard) == nil }
	for began := time.Now(); ; {
		cut.Meta, err = o.readMeta(ctx, 0)
		if err != nil || !slices.ContainsFunc(cut.Shards, unplaced) || time.Since(began) > replayTimeout {
			return cut.Meta, err
		}
		if !syncutil.Sleep(ctx, replayTimeout/20) {
			return nil, ctx.Err()
		}
	}
}

// matches reports whether the cluster has had the archived state of a shard. It returns false if that is unknown.
func (c *client) matches(ctx context.Context, s ShardCut) (matches bool, err error) {
	contradiction := func(format string, args ...any) error {
		return &contradictionError{c.archive.url, c.cut.Backup, fmt.Sprintf(format, args...)}
	}
	place := c.cut.placementOf(s.Shard)
	if place == nil {
		return false, contradiction("the backup has shard %d, which the cluster has never had", s.Shard)
	}
	if place.GetEpoch() != s.Epoch {
		return false, nil
	}
	var now *nodev1.NoteIndexResponse
	err = c.retry(ctx, func() (err error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		now, err = c.Cluster.NoteIndex(ctx, &nodev1.NoteIndexRequest{Of: c.history(s.Shard)})
		return err
	})
	switch {
	case route.IsSealed(err): // its log may still be there
	case err != nil:
		return false, err
	case now.GetIndex() < s.Index:
		return false, contradiction("the log of shard %d ends at entry %d, and the backup has %d", s.Shard, now.GetIndex(), s.Index)
	case now.GetIndex() == s.HashIndex && bytes.Equal(now.GetHash(), s.Hash):
		return true, nil // it has been idle, so its log may be gone
	}
	err = c.visit(ctx, s.Shard, s.Index, s.Index, func(e *nodev1.LogEntry) error {
		if len(s.Entry) > 0 && !bytes.Equal(sumOf(e), s.Entry) {
			return contradiction("entry %d of shard %d differs", s.Index, s.Shard)
		}
		matches = len(s.Entry) > 0 && len(e.GetData()) > 0 // Raft's own entries all look alike
		return nil
	})
	if _, gone := errors.AsType[*gapError](err); gone {
		return false, nil
	}
	return matches, err
}

// placementOf returns the placement of a shard in c.Meta, or that of a descendant. It returns nil if the shard has not
// been created.
func (c *Cut) placementOf(shard uint32) *nodev1.ShardPlacement {
	places := c.Meta.GetShards()
	for _, split := range c.Meta.GetSplits() {
		if split.GetPhase() == nodev1.Split_SEALING {
			places = slices.Concat(places, split.GetChildren())
		}
	}
	if i := slices.IndexFunc(places, func(p *nodev1.ShardPlacement) bool { return c.tree().Covers(shard, p.GetShard()) }); i >= 0 {
		return places[i]
	}
	return nil
}
