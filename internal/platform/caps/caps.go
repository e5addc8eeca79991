package caps

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"
)

const lookEvery = 250 * time.Millisecond

// Cap watches one resource. It is reached at Max bytes, and until an eighth of them is free
// again: else a node at its cap would change its answer with every look.
type Cap struct {
	// Name is the flag that sets it.
	Name string
	// Max is 0 if there is no cap.
	Max uint64
	// Measure gives the bytes in use. It is told whether the cap is reached.
	Measure func(reached bool) uint64

	used    atomic.Uint64
	reached atomic.Bool
}

// Reached costs one atomic read.
func (c *Cap) Reached() bool { return c.reached.Load() }

// Used is what the last look found.
func (c *Cap) Used() uint64 { return c.used.Load() }

// Run watches until the context ends; without a cap it returns at once.
func (c *Cap) Run(ctx context.Context, log *slog.Logger) {
	if c.Max == 0 {
		return
	}
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for {
		c.look(log)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (c *Cap) look(log *slog.Logger) {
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
