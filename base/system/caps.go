package system

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

// This file reports whether a node has reached a memory or disk cap that its operator set.

const checkEvery = 250 * time.Millisecond

// Cap limits the use of one resource. It is reached when the use rises to Max bytes, and stays reached until
// the use has fallen to 7/8 of Max. Without that margin, a node at its cap would alternate between accepting
// and refusing commands.
type Cap struct {
	// Name is the flag that sets the cap.
	Name string
	// Max is the cap in bytes, or 0 if there is none.
	Max uint64
	// Measure returns the bytes in use. Its argument tells whether the cap is currently reached.
	Measure func(reached bool) uint64

	used    atomic.Uint64
	reached atomic.Bool
}

// Reached reports whether the cap is reached. It costs one atomic read.
func (c *Cap) Reached() bool { return c.reached.Load() }

// Used returns the result of the last measurement.
func (c *Cap) Used() uint64 { return c.used.Load() }

// Run measures the resource periodically until ctx ends. It returns at once if there is no cap.
func (c *Cap) Run(ctx context.Context, log *slog.Logger) {
	if c.Max == 0 {
		return
	}
	tick := time.NewTicker(checkEvery)
	defer tick.Stop()
	for {
		c.check(log)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (c *Cap) check(log *slog.Logger) {
	was := c.Reached()
	used := c.Measure(was)
	c.used.Store(used)
	switch {
	case !was && used >= c.Max:
		c.reached.Store(true)
		log.Error("a cap is reached: commands are refused", slog.String("cap", c.Name), slog.Uint64("used", used), slog.Uint64("max", c.Max))
	case was && used < c.Max-c.Max/8:
		c.reached.Store(false)
		log.Info("usage is below the cap again: commands are accepted", slog.String("cap", c.Name), slog.Uint64("used", used))
	}
}
