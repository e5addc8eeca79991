package replica

import (
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"writ/persistence/consensus"
)

// boundPause follows a trim by bytes: a pinned log stays oversized for a while.
const boundPause = time.Second

// runTrimmer keeps the log within its number of entries and its bytes.
func (g *group) runTrimmer() {
	for trimmed := g.machine.floor(); ; {
		select {
		case <-g.log.oversize:
			g.trim(g.log.above(g.timing.LogBytes / 2))
			pause(g.ctx, boundPause)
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
	followers, limit := uint64(0), g.log.catchUpLimit(g.machine.size())
	if g.await(g.ctx, g.ask(func(c *consensus.Core, r *request) {
		followers = c.NeededByFollowers(limit)
		answer(r, nil, nil)
	})) != nil {
		return
	}
	if min(followers, g.log.firstNeeded(keep, math.MaxUint64)) > g.machine.floor() {
		if err := g.machine.persist(); err != nil && g.ctx.Err() == nil {
			g.logger.Warn("the log cannot be trimmed", slog.Any("error", err))
		}
	}
	index := g.log.firstNeeded(keep, g.machine.floor())
	g.do(func(c *consensus.Core) { c.Trim(min(index, c.NeededByFollowers(limit))) })
}

// catchUpLimit is the index behind which a follower is cheaper to serve with a snapshot of
// the given size than from the log. A follower whose link is faster than the writes is
// never that far behind when it has installed a snapshot, so one is enough.
func (l *groupLog) catchUpLimit(snapshotBytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sizes.before(snapshotBytes + keptLogs*l.limit)
}

// firstNeeded is where a log of so many entries begins, or earlier: a restart needs what
// lies above floor, and the receiver of a snapshot what lies above that.
func (l *groupLog) firstNeeded(keep, floor uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	index := l.last + 1 - min(l.last, keep)
	index = min(index, floor)
	if l.pinned > 0 && time.Now().Before(l.pinnedUntil) {
		index = min(index, l.pinned)
	}
	return l.firstKept(index)
}

// above is the number of newest entries that have about so many bytes, trailingMin at least.
func (l *groupLog) above(bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.last-min(l.last, l.sizes.before(bytes)), trailingMin)
}

// pin keeps the entries from index on until a time. It takes the place of the pin
// before.
func (l *groupLog) pin(index uint64, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pinned, l.pinnedUntil = index, until
}

// logSizes remembers roughly how many bytes of a log lie above an index.
type logSizes struct {
	total int64
	marks []sizeMark // ascending
}

// sizeMark says that the entries up to index, and above the mark before, have
// that many bytes.
type sizeMark struct {
	index uint64
	bytes int64
}

const markBytes = 1 << 20

func (s *logSizes) add(last uint64, bytes int64) {
	s.total += bytes
	if n := len(s.marks); n > 0 && s.marks[n-1].bytes < markBytes {
		s.marks[n-1].bytes += bytes
		s.marks[n-1].index = last
		return
	}
	s.marks = append(s.marks, sizeMark{last, bytes})
}

// before is the highest index with at least keep bytes above it, 0 if none.
func (s *logSizes) before(keep int64) uint64 {
	above := int64(0)
	for _, mark := range slices.Backward(s.marks) {
		if above >= keep {
			return mark.index
		}
		above += mark.bytes
	}
	return 0
}

// cut forgets the entries below index.
func (s *logSizes) cut(index uint64) {
	n := 0
	for n < len(s.marks) && s.marks[n].index < index {
		s.total -= s.marks[n].bytes
		n++
	}
	s.marks = append(s.marks[:0:0], s.marks[n:]...)
}
