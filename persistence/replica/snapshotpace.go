package replica

import (
	"cmp"
	"context"
	"io"
	"sync"
	"time"

	"writ/base/syncutil"
)

const (
	// Commits suffer if they take twice their usual time, plus commitSlack.
	commitSlack = 5 * time.Millisecond
	// These factors change the rate of snapshots at each adjustment.
	slowDown, speedUp = 0.7, 1.05
	// minSnapshotShare is the part of their highest rate that snapshots always keep. Commits may be slow for another
	// reason, and a shard is at risk until its snapshot has arrived.
	minSnapshotShare = 0.25
	// snapshotsOver is the time without snapshots after which their rate is forgotten.
	snapshotsOver = 5 * time.Second
	// A snapshot rests for at least minRest, because timers are coarse, and for at most maxRest, because its peer
	// closes a silent connection.
	minRest, maxRest = 2 * time.Millisecond, 500 * time.Millisecond
	maxCredit        = 20 * time.Millisecond
)

// snapshotPace slows down the snapshots that a node sends and receives while they delay its commits, whether through
// the link, the disk or the CPU. The zero value is ready to use, and it is safe for concurrent use.
type snapshotPace struct {
	commits meanTime // from a proposal until it is applied

	mu          sync.Mutex
	usual       time.Duration // the time of a commit while there is no snapshot
	limit, peak float64       // in bytes per second; a limit of 0 means none
	moved       int           // bytes since the last adjustment
	adjusted    time.Time
	free        time.Time // when the bytes moved so far are paid for
}

// adjust sets the rate from the commits since its last call.
func (p *snapshotPace) adjust(now time.Time) {
	const smoothing = 8
	took := p.commits.take()
	p.mu.Lock()
	defer p.mu.Unlock()
	rate := float64(p.moved) / max(now.Sub(p.adjusted), time.Millisecond).Seconds()
	p.moved, p.adjusted, p.peak = 0, now, max(p.peak, rate)
	switch {
	case now.Sub(p.free) > snapshotsOver:
		p.limit, p.peak = 0, 0
		if took > 0 {
			p.usual = cmp.Or(p.usual, took)
			p.usual += (took - p.usual) / smoothing
		}
	case took > 2*p.usual+commitSlack:
		p.limit = max(slowDown*min(rate, cmp.Or(p.limit, rate)), minSnapshotShare*p.peak)
	case p.limit > 2*p.peak:
		p.limit = 0
	default:
		p.limit *= speedUp
	}
}

// yield counts bytes of a snapshot, and waits as long as the limit requires.
func (p *snapshotPace) yield(ctx context.Context, bytes int) {
	p.mu.Lock()
	var rest time.Duration
	if p.limit > 0 { // time since p.free counts as rest, up to maxCredit
		rest = min(maxRest, max(-maxCredit, time.Until(p.free))+time.Duration(float64(bytes)/p.limit*float64(time.Second)))
	}
	p.moved, p.free = p.moved+bytes, time.Now().Add(rest)
	p.mu.Unlock()
	if rest >= minRest {
		syncutil.Sleep(ctx, rest)
	}
}

// pacedWriter returns a writer that discards its input at the pace of the node's snapshots. Copy a snapshot to it
// while it is sent or received.
func (g *group) pacedWriter() io.Writer {
	if g.key.Shard == metaShard {
		return io.Discard
	}
	return pacedWriter{g}
}

type pacedWriter struct{ group *group }

func (w pacedWriter) Write(b []byte) (int, error) {
	w.group.host.snapshotPace.yield(w.group.ctx, len(b))
	return len(b), nil
}
