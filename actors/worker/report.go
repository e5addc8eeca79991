package worker

import (
	"context"
	"slices"
	"time"

	"writ/base/workerproto"
)

// reporter tells one node of the worker's free places and of its stop. Each connection has its own, so that a slow node
// delays no other.
type reporter struct {
	link        *link
	room, leave workerproto.Header // the latest that were sent
}

// startReports sends the first report, and then one at each change until the connection ends.
func (l *link) startReports(ctx context.Context) {
	r := &reporter{link: l}
	r.report(ctx)
	l.worker.loops.Go(func() {
		for stopping := ctx.Done(); ; r.report(ctx) {
			var tick <-chan time.Time
			if stopping == nil || len(r.room.Places) > 0 {
				tick = time.After(superviseInterval)
			}
			select {
			case <-l.ended:
				return
			case <-stopping:
				stopping = nil
			case <-l.reportDue:
			case <-tick:
			}
		}
	})
}

func (l *link) reportSoon() {
	select {
	case l.reportDue <- struct{}{}:
	default:
	}
}

func (r *reporter) report(ctx context.Context) {
	l := r.link
	if room := l.worker.limits.room(l); l.reports && (room.Number != r.room.Number || !slices.Equal(room.Places, r.room.Places)) {
		r.room = room
		l.post(&workerproto.Frame{Header: room})
	}
	if ctx.Err() == nil {
		return
	}
	if stay := l.worker.calls.holds(); r.leave.Type == "" || stay != r.leave.Stay {
		r.leave = workerproto.Header{Type: workerproto.Leave, Stay: stay}
		l.post(&workerproto.Frame{Header: r.leave})
	}
}
