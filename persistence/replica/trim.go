package replica

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"writ/base/invariants"
	"writ/base/syncutil"
	"writ/persistence/consensus"
)

// boundPause is the pause after trimming an oversized log. A log whose entries are still needed stays
// oversized, and would otherwise be trimmed continuously.
const boundPause = time.Second

// runTrimmer keeps the log within its limits on entries and bytes.
func (g *group) runTrimmer() {
	for trimmed := g.machine.floor(); ; {
		select {
		case <-g.log.Oversize():
			g.trim(g.log.EntriesIn(g.timing.LogBytes / 2))
			syncutil.Sleep(g.ctx, boundPause)
		case <-time.After(spread(g.timing.SnapshotInterval)):
			if applied := g.applied.Load(); applied >= trimmed+g.timing.SnapshotThreshold {
				trimmed = applied
				g.trim(g.timing.TrailingLogs)
			}
		case <-g.ctx.Done():
			return
		}
	}
}

// spread returns a random duration of about one to two times the given interval. The duration is rounded so
// that it ends at one of a few fixed moments per interval, which lets the Raft groups of an idle node wake up
// together.
func spread(interval time.Duration) time.Duration {
	const moments = 4
	now := time.Now()
	return now.Add(interval + interval/moments + rand.N(interval-interval/moments)).Truncate(interval / moments).Sub(now)
}

// trim removes old entries from the log. It keeps the given number of newest entries, and any others that are
// still needed. It first flushes the state machine if that allows removing more.
func (g *group) trim(keep uint64) {
	limit := g.log.CatchUpLimit(g.machine.size())
	followers, err := g.neededByFollowers(limit)
	if err != nil {
		return
	}
	if min(followers, g.log.FirstNeeded(keep, math.MaxUint64, limit)) > g.machine.floor() {
		if err := g.machine.persist(); err != nil && g.ctx.Err() == nil {
			g.logger.Warn("the log cannot be trimmed", slog.Any("error", err))
		}
	}
	index := g.log.FirstNeeded(keep, g.machine.floor(), limit)
	if invariants.Enabled {
		first, _ := g.log.Bounds()
		invariants.Check(g.logger, checkFloor(max(first, index), g.machine.floor()))
	}
	g.do(func(c *consensus.Core) { c.Trim(min(index, c.NeededByFollowers(limit))) })
}

// checkFloor returns an error if a log that begins at an index lacks entries that a restart would replay, because the
// state machine has stored only those up to its floor.
func checkFloor(first, floor uint64) error {
	if first > floor+1 {
		return fmt.Errorf("the log begins at %d, but the stored state ends at %d", first, floor)
	}
	return nil
}

// neededByFollowers asks the Raft core for [consensus.Core.NeededByFollowers].
func (g *group) neededByFollowers(limit uint64) (uint64, error) {
	var first uint64
	err := g.await(g.ctx, g.ask(func(c *consensus.Core, r *request) {
		first = c.NeededByFollowers(limit)
		answer(r, nil, nil)
	}))
	if err != nil {
		return 0, err
	}
	return first, nil
}
