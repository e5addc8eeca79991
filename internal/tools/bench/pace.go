package bench

import (
	"context"
	mrand "math/rand/v2"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
)

// maxPeriod limits the delays that are computed from the rate, so that a tiny rate cannot overflow a
// time.Duration. It is longer than any run.
const maxPeriod = 365 * 24 * time.Hour

// pacer returns the function that a client calls before each command. That function waits until the command
// may be sent, and returns the time from which its latency counts.
func (l *load) pacer() func(context.Context) time.Time {
	switch {
	case l.config.Open:
		return func(ctx context.Context) time.Time { return l.schedule.next(ctx, l.config.Rate) }
	case l.config.Rate > 0:
		return l.rateLimiter()
	}
	return func(context.Context) time.Time { return time.Now() }
}

// rateLimiter returns a function that blocks as needed to keep one client within its share of the configured
// rate. It is for a closed loop, in which a client waits for each answer before it sends again. Each client
// starts after a random delay, and one that falls behind does not catch up.
func (l *load) rateLimiter() func(context.Context) time.Time {
	period := time.Duration(min(float64(maxPeriod), float64(time.Second)*float64(l.config.Clients)/l.config.Rate))
	next := time.Now().Add(mrand.N(period))
	return func(ctx context.Context) time.Time {
		due := time.NewTimer(time.Until(next))
		defer due.Stop()
		select {
		case now := <-due.C:
			next = now.Add(period - now.Sub(next)%period)
		case <-ctx.Done():
		}
		return time.Now()
	}
}

// schedule hands out the times at which the commands of an open loop are due. The times are fixed even if the
// cluster is slow, so a stall adds to the latency of every command that was due during the stall.
type schedule struct {
	begin time.Time
	taken atomic.Int64
}

// next waits until the next command is due, and returns that time.
func (s *schedule) next(ctx context.Context, rate float64) time.Time {
	due := s.begin.Add(time.Duration(min(float64(maxPeriod), float64(time.Second)*float64(s.taken.Add(1))/rate)))
	syncutil.Sleep(ctx, time.Until(due))
	return due
}
