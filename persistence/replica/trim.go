package replica

import (
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"writ/internal/util/pause"
	"writ/persistence/consensus"
)

// boundPause follows a trim by bytes: a pinned log stays oversized for a while.
const boundPause = time.Second

// runTrimmer keeps the log within its number of entries and its bytes.
func (g *group) runTrimmer() {
	for trimmed := g.machine.floor(); ; {
		select {
		case <-g.log.Oversize():
			g.trim(g.log.EntriesIn(g.timing.LogBytes / 2))
			pause.For(g.ctx, boundPause)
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

// spread is a random time of about one to two intervals. It ends at one of a few moments in each
// interval, so that the groups of an idle node wake it together.
func spread(interval time.Duration) time.Duration {
	const moments = 4
	now := time.Now()
	return now.Add(interval + interval/moments + rand.N(interval-interval/moments)).Truncate(interval / moments).Sub(now)
}

// trim gives up all but so many entries. It makes the state machine durable first if that
// lets more of them go.
func (g *group) trim(keep uint64) {
	followers, limit := uint64(0), g.log.CatchUpLimit(g.machine.size())
	if g.await(g.ctx, g.ask(func(c *consensus.Core, r *request) {
		followers = c.NeededByFollowers(limit)
		answer(r, nil, nil)
	})) != nil {
		return
	}
	if min(followers, g.log.FirstNeeded(keep, math.MaxUint64)) > g.machine.floor() {
		if err := g.machine.persist(); err != nil && g.ctx.Err() == nil {
			g.logger.Warn("the log cannot be trimmed", slog.Any("error", err))
		}
	}
	index := g.log.FirstNeeded(keep, g.machine.floor())
	g.do(func(c *consensus.Core) { c.Trim(min(index, c.NeededByFollowers(limit))) })
}
