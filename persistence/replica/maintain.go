package replica

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"writ/internal/util/pause"
	"writ/persistence"
	"writ/persistence/replica/internal/raftlog"
)

const (
	// quickOpenBytes is the size from which a shard file is not read in full before it serves.
	// A smaller one takes milliseconds.
	quickOpenBytes = 8 << 20
	// maintainInterval lies between two looks at what the shard files need.
	maintainInterval = 5 * time.Second
	// scrubInterval lies between two full checks of a file.
	scrubInterval = 6 * time.Hour
	// packRetry follows a conversion that failed, for example for lack of space.
	packRetry = time.Minute
	// A scrub and a compaction wait so many times as long as they work.
	scrubThrottle   = 15
	compactThrottle = 1
	// maxThrottle bounds one wait, because closing a store waits for its scrub.
	maxThrottle = 100 * time.Millisecond
)

// quickOpen is persistence.Config.QuickOpen for a replica that is being opened. One that is opened
// again has failed, perhaps from damage, which only a full check turns into a quarantine.
func (h *Host) quickOpen(key raftlog.Key) int64 {
	if _, again := h.openedBefore.LoadOrStore(key, true); again {
		return 0
	}
	return h.config.Store.quickOpen
}

// runMaintenance converts and scrubs the node's shard files, one at a time.
func (h *Host) runMaintenance() {
	for pause.For(h.ctx, h.config.Store.maintainInterval) {
		for _, r := range h.Replicas() {
			if state, _ := r.currentState(); state == Serving && r.Store() != nil {
				r.maintain(r.Store())
			}
		}
	}
}

func (r *Replica) maintain(store *persistence.Store) {
	if store.NeedsPacking() && time.Since(r.packFailed) >= packRetry {
		if err := r.Compact(r.ctx); err != nil && r.ctx.Err() == nil {
			r.packFailed = time.Now()
			r.logger.Warn("the shard file cannot be converted to the new format yet", slog.Any("error", err))
		}
	}
	if last := r.Checked(); !last.IsZero() && time.Since(last) < scrubInterval {
		return
	}
	// Damage fails the store, which reports it. Any other error means that it is being closed.
	if store.Scrub(r.ctx, throttled(r.ctx, scrubThrottle)) == nil {
		r.checked.Store(time.Now().UnixNano())
	}
}

// Checked is when all of the shard file was last verified; zero if not since it was opened.
func (r *Replica) Checked() time.Time {
	if at := r.checked.Load(); at != 0 {
		return time.Unix(0, at)
	}
	return time.Time{}
}

// Compact rewrites the shard file without its free pages, while the replica serves. It waits for
// the compactions of other shards on this node.
func (r *Replica) Compact(ctx context.Context) error {
	store := r.Store()
	if store == nil {
		return errors.New("the replica is not open")
	}
	select {
	case r.host.compactSlot <- struct{}{}:
		defer func() { <-r.host.compactSlot }()
	case <-ctx.Done():
		return ctx.Err()
	}
	before, live := store.FileBytes()
	reserved, err := r.host.diskSpace.reserve(live)
	if err != nil {
		return err
	}
	defer reserved.end()
	if err := store.Compact(ctx, throttled(ctx, compactThrottle)); err != nil {
		return err
	}
	r.logger.Info("compacted the shard file", slog.Int64("bytes_before", before), slog.Int64("bytes_after", r.FileBytes()))
	return nil
}

// throttled waits a multiple of the time since it last returned.
func throttled(ctx context.Context, multiple time.Duration) persistence.Pause {
	resumed := time.Now()
	return func() error {
		pause.For(ctx, min(multiple*time.Since(resumed), maxThrottle))
		resumed = time.Now()
		return ctx.Err()
	}
}
