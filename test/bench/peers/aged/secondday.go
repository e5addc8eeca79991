package aged

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"writ/base/problem"
	"writ/test/bench/peers/metrics"
)

const (
	caseWindows     = "windows"
	caseGrowth      = "growth"
	caseTimers      = "timers"
	caseTimersIdle  = "timers-idle"
	caseTimersLight = "timers-light"
	// timePerMillion is the time in which a backlog of up to a million items must be gone.
	timePerMillion  = 20 * time.Minute
	sleepsPerSecond = 5

	timelinesRemoved = `writ_background_items_total{task="timelines"}`
	lanesRemoved     = `writ_idle_lanes_removed_total{end="source"}`
	marksRemoved     = `writ_idle_lanes_removed_total{end="destination"}`
)

// backlog is work that becomes due at once, with one item for each stored order.
type backlog struct {
	name, about string
	shape       shape
	// A restart with this flag, or with a clock that is so far ahead, makes the items due.
	flag  string
	ahead time.Duration
	// counter counts the removed items. marks counts those that follow them, if there are any.
	counter, marks string
	maxReads       float64
}

func backlogs() []backlog {
	return []backlog{
		{name: "timelines", about: "new sagas while all timelines are removed", shape: sagas, ahead: 25 * time.Hour, counter: timelinesRemoved, maxReads: 0.05},
		{
			name: "lanes", about: "updates while all lanes and marks are removed", shape: shop, flag: "--sale-window=1m", maxReads: 0.03,
			counter: lanesRemoved, marks: marksRemoved,
		},
		dueTimers(),
		{name: "expiry", about: "new orders while all carts expire", shape: carts, flag: "--cart-idle=10s", counter: "writ_entities_expired_total"},
		{
			name: "retention", about: "new orders while all journals are trimmed", shape: carts, flag: "--cart-retention=10s",
			counter: `writ_background_items_total{task="retention"}`,
		},
	}
}

func dueTimers() backlog {
	return backlog{name: caseTimers, about: "updates while all timers fire", shape: shop, ahead: time.Until(time.Unix(midnight, 0)), counter: "writ_timers_fired_total"}
}

// timersBeside returns the case timers with a fixed rate of updates.
func timersBeside(name string, rate int) benchCase {
	measure := func(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
		c.beside = rate
		return dueTimers().measure(ctx, c, duration)
	}
	return benchCase{name: name, about: fmt.Sprintf("timers with -beside %d", rate), secondDay: measure, needsOrders: true, needsShape: shop}
}

func secondDayCases() (cases []benchCase) {
	for _, b := range backlogs() {
		cases = append(cases, benchCase{name: b.name, about: fmt.Sprintf("%s (shape %s)", b.about, b.shape), secondDay: b.measure, needsOrders: true, needsShape: b.shape})
	}
	return append(cases,
		timersBeside(caseTimersIdle, 0),
		timersBeside(caseTimersLight, 30),
		benchCase{
			name: caseCold, about: "the disk reads of cleaning up after the stored sagas (three nodes, shape worker)",
			secondDay: coldCleanup, needsSagas: true, needsThree: true, needsShape: inWorker,
		},
		benchCase{name: caseWindows, about: "new sagas for three idempotency windows (shape sagas)", secondDay: threeWindows, needsShape: sagas},
		benchCase{name: caseGrowth, about: "the control of windows: the same load within one long window", secondDay: oneWindow, needsShape: sagas},
		benchCase{name: caseStream, about: "a change stream that pauses for the duration, under the load rate (shape shop)", secondDay: pausedStream, needsShape: shop})
}

// measure runs the same load twice, each time after a cold start: with nothing due, and beside the backlog.
func (b backlog) measure(ctx context.Context, c *cluster, duration time.Duration) (figures, error) {
	w := c.writ()
	w.kind = orderKind
	if b.ahead > 0 {
		w.program += "-faults"
	}
	var quiet progress
	control, err := b.beside(ctx, w, min(c.warmup, c.control), func() (err error) {
		quiet, err = w.follow(ctx, b.counter, c.control)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the control: %w", err)
	}
	for _, h := range c.hosts {
		if err := errors.Join(h.stop(c.patience), h.volume.Uncache()); err != nil {
			return nil, err
		}
	}
	w.ahead = b.ahead
	if name, _, ok := strings.Cut(b.flag, "="); ok {
		w.flags = slices.DeleteFunc(w.flags, func(flag string) bool { return strings.HasPrefix(flag, name) })
		w.flags = append(w.flags, b.flag)
	}
	var items, marks progress
	f, err := b.beside(ctx, w, c.warmup, func() (err error) {
		items, err = w.follow(ctx, b.counter, duration)
		if err == nil && b.marks != "" {
			marks, err = w.follow(ctx, b.marks, duration)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	if _, loaded := control[p50]; loaded {
		f[controlP50] = control[p50]
		f[controlP99] = control[p99]
		f[controlStartP99] = control[startP99]
	}
	if marks.items > 0 {
		f[readsPerMark] = marks.readsBeyond(quiet)
	}
	return f, items.judge(f, quiet, c.setup.orders)
}

// beside starts the servers, and measures the backlog's load and some sleeping sagas during a function.
func (b backlog) beside(ctx context.Context, w *writ, warmup time.Duration, during func() error) (figures, error) {
	starting, cancel := context.WithTimeout(ctx, w.patience)
	defer cancel()
	if err := w.start(starting); err != nil {
		return nil, err
	}
	s, err := w.open()
	if err != nil {
		return nil, err
	}
	defer s.close()
	t := traffic{store: s, stored: w.setup.orders, size: w.size}
	call := t.createAny
	if b.shape == shop {
		call = t.updateAny
	}
	rate := w.beside
	if b.shape == sagas {
		rate = w.besideSagas
	}
	load := drive(ctx, min(w.clients, rate), rate, call)
	sleepers := 4 * sleepsPerSecond
	if rate == 0 { // a call that waits behind the backlog would make the node busy
		sleepers = 0
	}
	sleeps := drive(ctx, sleepers, sleepsPerSecond, func(ctx context.Context) error { return s.act(ctx, "sleep") })
	err = sleep(ctx, warmup)
	load.measure()
	sleeps.measure()
	err = errors.Join(err, during())
	listed, statusErr := w.problems(ctx)
	f, loadErr := load.stop()
	slept, sleepErr := sleeps.stop()
	if err := errors.Join(w.exited(), err, statusErr, loadErr, sleepErr); err != nil {
		return nil, err
	}
	if len(listed) > 0 {
		log.Printf("listed problems: %q", listed)
	}
	if len(load.early) > 0 {
		f[startP99] = percentile(load.early, 99)
	}
	if sleepers > 0 {
		f[sleepP99] = slept[p99] / 1e3
	}
	f[failed] += slept[failed]
	f[diskBlamed] = float64(len(slices.DeleteFunc(listed, func(code string) bool { return code != problem.NodeSlow && code != problem.CommitsSlow })))
	return f, nil
}

// progress is what has happened while a counter was followed.
type progress struct{ items, reads, seconds float64 }

// follow waits until a counter has reached the number of stored orders, or the time is up.
func (w *writ) follow(ctx context.Context, counter string, limit time.Duration) (progress, error) {
	began := time.Now()
	workBefore, workErr := w.work()
	first, err := w.scrape(ctx)
	last := first
	for err == nil && last.Sum(counter) < float64(w.setup.orders) && time.Since(began) < limit {
		if err = sleep(ctx, time.Second); err == nil {
			last, err = w.scrape(ctx)
		}
	}
	workAfter, afterErr := w.work()
	return progress{last.Sum(counter) - first.Sum(counter), workAfter.Reads - workBefore.Reads, time.Since(began).Seconds()}, errors.Join(err, workErr, afterErr)
}

// readsBeyond returns the disk reads for each item that the control does not explain.
func (p progress) readsBeyond(control progress) float64 {
	return (p.reads - control.reads*p.seconds/control.seconds) / p.items
}

// judge adds the figures of a backlog's removal to f, and returns why they do not count.
func (p progress) judge(f figures, control progress, stored int) error {
	f[seconds] = p.seconds
	f[removed] = p.items
	if p.items == 0 {
		return errors.New("nothing was removed while measuring: the cleanup is stuck, or has ended within -warmup")
	}
	f[removalRate] = p.items / p.seconds
	f[goneAfter] = float64(stored) / f[removalRate]
	f[readsPerItem] = p.readsBeyond(control)
	switch {
	case f[goneAfter] > timePerMillion.Seconds()*max(1, float64(stored)/1e6):
		return fmt.Errorf("the cleanup falls behind: it needs %.0f s", f[goneAfter])
	case f[failed] > 0:
		return fmt.Errorf("%.0f calls failed", f[failed])
	}
	return nil
}

// threeWindows runs sagas at full speed on a kind with a short window. Its figures are those of the third window, in
// which the work of the second is removed.
func threeWindows(ctx context.Context, c *cluster, window time.Duration) (figures, error) {
	return rush(ctx, c, window, window)
}

// oneWindow shows how much of the decline in threeWindows comes from the growth of the data.
func oneWindow(ctx context.Context, c *cluster, period time.Duration) (figures, error) {
	return rush(ctx, c, period, 24*time.Hour)
}

// rush runs sagas for three periods.
func rush(ctx context.Context, c *cluster, period, window time.Duration) (figures, error) {
	w := c.writ()
	w.flags = append(w.flags, "--rush-window="+window.String())
	if err := c.serve(ctx); err != nil {
		return nil, err
	}
	w.kind = "rush"
	// The first window's warm-up is part of it, because its sagas are removed a window later.
	warmup := min(c.warmup, period/2)
	c.warmup = 2 * period
	var inFirst atomic.Int64
	var atEnd metrics.Scrapes
	scraped := make(chan error, 1)
	began := time.Now()
	defer time.AfterFunc(3*period-time.Second, func() { // an idle node would catch up
		var err error
		atEnd, err = w.scrape(ctx)
		scraped <- err
	}).Stop()
	f, err := c.measureOrders(ctx, period, 0, func(t traffic, ctx context.Context) error {
		err := t.createAny(ctx)
		if at := time.Since(began); err == nil && at >= warmup && at < period {
			inFirst.Add(1)
		}
		return err
	})
	if f == nil {
		return nil, err
	}
	err = errors.Join(err, <-scraped)
	f[firstWindow] = float64(inFirst.Load()) / (period - warmup).Seconds()
	f[removed] = atEnd.Sum(timelinesRemoved)
	f[cleanupLag] = slices.Max(append(atEnd.Values("writ_cleanup_lag_seconds"), 0))
	lanes := min(atEnd.Sum(lanesRemoved), atEnd.Sum(marksRemoved))
	if f[cleanupLag] > window.Seconds() || window == period && min(f[removed], lanes) < float64(inFirst.Load()) {
		err = errors.Join(err, fmt.Errorf("the cleanup falls behind by %.0f s: it has removed %.0f timelines and %.0f lanes, and the first window had %d sagas",
			f[cleanupLag], f[removed], lanes, inFirst.Load()))
	}
	return f, err
}
