package aged

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// mergeSlack is the growth of the merge backlog that does not count, because a single flush can cause it.
const mergeSlack = 64 << 20

func lightLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, c.light, traffic.createAny)
}

func steadyLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, c.rate, traffic.createAny)
}

func readLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, 0, traffic.readAny)
}

func findLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, 0, traffic.findAny)
}

func rangeLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, 0, traffic.rangeAny)
}

func updateLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, 0, traffic.updateAny)
}

func newLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	return c.measureOrders(ctx, duration, 0, traffic.createAny)
}

func sagaLoad(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	w := c.writ()
	shop, err := c.OpenShop(ctx, w.program, w.grpc, w.http, w.shape == inWorker)
	if err != nil {
		return nil, err
	}
	defer shop.Close()
	f, err := c.measureLoad(ctx, duration, 0, shop.Place)
	if f != nil {
		err = errors.Join(err, shop.Audit(ctx))
	}
	return f, err
}

// traffic returns a new client, which the caller closes.
func (c *cluster) traffic(ctx context.Context) (traffic, error) {
	s, err := c.system.connect(ctx)
	return traffic{store: s, stored: c.setup.orders, size: c.size}, err
}

func (c *cluster) measureOrders(ctx context.Context, duration time.Duration, rate int, call func(traffic, context.Context) error) (figures, error) {
	t, err := c.traffic(ctx)
	if err != nil {
		return nil, err
	}
	defer t.close()
	f, err := c.measureLoad(ctx, duration, rate, func(ctx context.Context) error { return call(t, ctx) })
	if f != nil {
		f[refused] = float64(t.refusals())
	}
	return f, err
}

// measureLoad runs a load, and counts the volumes' work for each call. That includes the work until the merges have
// caught up with where they were at the start, and that time lowers the rate of an unlimited load. It fails if that
// takes more than half as long as the measurement.
func (c *cluster) measureLoad(ctx context.Context, duration time.Duration, rate int, call func(context.Context) error) (figures, error) {
	d := drive(ctx, c.clients, rate, call)
	warmupErr := sleep(ctx, c.warmup)
	before, inspectErr := c.system.inspect(ctx)
	workBefore, workErr := c.work()
	d.measure()
	sleepErr := sleep(ctx, duration)
	f, err := d.stop()
	if err := errors.Join(c.exited(), err, inspectErr, workErr, warmupErr, sleepErr); err != nil {
		return nil, err
	}
	if f[calls] == 0 {
		return nil, errors.New("no call was answered while measuring")
	}

	ended := time.Now()
	after, err := c.system.inspect(ctx)
	now := after
	for err == nil && now.mergeBytes > before.mergeBytes+mergeSlack && time.Since(ended) < duration/2 {
		if err = sleep(ctx, 250*time.Millisecond); err == nil {
			now, err = c.system.inspect(ctx)
		}
	}
	workAfter, workErr := c.work()
	if err := errors.Join(err, workErr); err != nil {
		return nil, err
	}
	f.addWork(workAfter.Plus(-1, workBefore), f[calls])
	f[dataSize] = c.dataBytes() / 1e6
	if c.setup.system != postgreSQL {
		f[catchUp] = time.Since(ended).Seconds()
		if rate == 0 {
			f[perSecond] *= duration.Seconds() / (duration.Seconds() + f[catchUp])
		}
		f[mergesDue] = after.mergeBytes / 1e6
		f[shards] = float64(now.shards)
	}

	const eventsPerCall = 6 // of a saga: three requests and their answers
	switch {
	case now.mergeBytes > before.mergeBytes+mergeSlack:
		return f, fmt.Errorf("the run does not count, because the merges that are due grew from %.0f to %.0f MB, and were %.0f MB after a pause of %v",
			before.mergeBytes/1e6, after.mergeBytes/1e6, now.mergeBytes/1e6, duration/2)
	case after.events > before.events+max(2*eventsPerCall*f[perSecond], 1000): // acknowledgements alone can lag by a second
		return f, fmt.Errorf("the run does not count, because its backlog grew from %.0f to %.0f events", before.events, after.events)
	case f[failed] > 0:
		return f, fmt.Errorf("%.0f calls failed; the last one: %w", f[failed], d.failure)
	}
	return f, nil
}
