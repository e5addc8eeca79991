package aged

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// callTimeout is the time after which a call counts as failed.
	callTimeout = 30 * time.Second
	// startPeriod is the first part of a load, whose latency is also kept apart.
	startPeriod = 3 * time.Second
)

// driver keeps calling a system until it is stopped.
type driver struct {
	began   time.Time
	halt    chan struct{}
	running sync.WaitGroup

	mu       sync.Mutex
	from     time.Time // the start of the measurement, or zero during the warm-up
	ms       []float64 // of each call that has ended since then
	early    []float64 // the same for each call that was due within startPeriod
	answered int
	failed   int
	failure  error // a wrong answer if there was one, and otherwise the latest error
}

// drive starts a load. With a rate, calls are due at fixed times, and their latency counts from then. Without one,
// a call is due as soon as a client is free.
func drive(ctx context.Context, clients, rate int, call func(context.Context) error) *driver {
	d := &driver{began: time.Now(), halt: make(chan struct{})}
	var taken atomic.Int64
	for range clients {
		d.running.Go(func() {
			for {
				due := time.Now()
				if rate > 0 {
					due = d.began.Add(time.Duration(taken.Add(1)) * time.Second / time.Duration(rate))
				}
				if !d.await(ctx, due) {
					return
				}
				ctx, cancel := context.WithTimeout(ctx, callTimeout)
				d.record(due, call(ctx))
				cancel()
			}
		})
	}
	return d
}

// await waits until a call is due, and reports whether the load goes on.
func (d *driver) await(ctx context.Context, due time.Time) bool {
	if wait := time.Until(due); wait > 0 {
		<-time.After(wait)
	}
	select {
	case <-d.halt:
		return false
	default:
		return ctx.Err() == nil
	}
}

func (d *driver) record(due time.Time, err error) {
	ms := 1e3 * time.Since(due).Seconds()
	d.mu.Lock()
	defer d.mu.Unlock()
	if err != nil && !errors.Is(d.failure, errWrong) {
		d.failure = err
	}
	if due.Sub(d.began) < startPeriod {
		d.early = append(d.early, ms)
	}
	if d.from.IsZero() {
		return
	}
	d.ms = append(d.ms, ms)
	if err != nil {
		d.failed++
	} else {
		d.answered++
	}
}

// measure ends the warm-up.
func (d *driver) measure() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.from = time.Now()
}

// stop ends the load, and returns its figures. The calls in flight count for the latency, so that no stall is left
// out. The error is that of a wrong answer, or says that no call has succeeded.
func (d *driver) stop() (figures, error) {
	d.mu.Lock()
	f := figures{calls: float64(d.answered), perSecond: float64(d.answered) / time.Since(d.from).Seconds()}
	d.mu.Unlock()
	close(d.halt)
	d.running.Wait()
	switch {
	case errors.Is(d.failure, errWrong):
		return nil, d.failure
	case d.answered == 0 && d.failure != nil:
		return nil, fmt.Errorf("no call was answered: %w", d.failure)
	case len(d.ms) == 0:
		return f, nil
	}
	f[p50] = percentile(d.ms, 50)
	f[p99] = percentile(d.ms, 99)
	f[failed] = float64(d.failed)
	return f, nil
}

// percentile sorts the values, of which there must be some.
func percentile(values []float64, percent int) float64 {
	slices.Sort(values)
	return values[len(values)*percent/100]
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
