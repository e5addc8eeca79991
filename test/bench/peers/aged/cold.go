package aged

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"time"
)

const (
	caseCold       = "cold"
	ledgersRemoved = `writ_purge_steps_total{step="REMOVE_ENTITY"}`
	// evictEvery is how long the page cache may keep a part of a shard file.
	evictEvery = 100 * time.Millisecond
	// minWindow is the default retry horizon.
	minWindow = time.Minute
)

// fillTimeFile returns the file that says how long it took to place the stored sagas.
func (w *writ) fillTimeFile() string { return filepath.Join(w.hosts[0].volume.Dir, "fill-time") }

func (w *writ) fillTime() (time.Duration, error) {
	text, err := os.ReadFile(w.fillTimeFile())
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(string(text))
}

// coldCleanup counts the disk reads with which the nodes remove what the stored sagas have left. The window is as long
// as it took to place them, so that each sweep finds a quarter of them due, as on a real day.
func coldCleanup(ctx context.Context, c *cluster, _ time.Duration) (figures, error) {
	w := c.writ()
	window, err := w.fillTime()
	if err != nil {
		return nil, err
	}
	window = max(window, minWindow)
	w.program += "-cold"
	w.ahead = 25 * time.Hour                         // timelines and claims go by the clock
	w.flags = append(w.flags, "--memory-max-mb=128") // so that few changes stay in memory
	began := time.Now()
	before, err := c.work()
	if err := errors.Join(err, c.serve(ctx)); err != nil {
		return nil, err
	}
	if err := w.command(ctx, "contract", "set", "--window", window.String()); err != nil {
		return nil, err
	}
	gone, err := w.awaitCleanup(ctx, window)
	after, workErr := c.work()
	if err := errors.Join(c.exited(), err, workErr); err != nil {
		return nil, err
	}
	orders := float64(c.setup.sagas)
	work := after.Plus(-1, before)
	f := figures{
		seconds:       time.Since(began).Seconds(),
		removed:       orders,
		readsPerOrder: work.Reads * float64(len(c.hosts)) / orders,
		readPerOrder:  work.BytesRead / 1e3 * float64(len(c.hosts)) / orders,
	}
	// Each order has a lane to its item and one back, and so has each ledger.
	if gone.timelines < orders || gone.ledgers == 0 || min(gone.lanes, gone.marks) < 2*(orders+gone.ledgers) {
		return f, fmt.Errorf("the cleanup of %.0f orders has stopped at %+v", orders, gone)
	}
	return f, w.command(ctx, "audit")
}

// removals counts what the nodes have removed since their start. The timelines include the claims.
type removals struct{ timelines, lanes, marks, ledgers float64 }

// awaitCleanup keeps the shard files out of the page cache until a window has passed, and a sweep has found nothing.
func (w *writ) awaitCleanup(ctx context.Context, window time.Duration) (gone removals, _ error) {
	for end := time.Now().Add(window); time.Now().Before(end); {
		if err := w.keepCold(ctx, 10*time.Second); err != nil {
			return gone, err
		}
		m, err := w.scrape(ctx)
		if err != nil {
			return gone, err
		}
		now := removals{m.Sum(timelinesRemoved), m.Sum(lanesRemoved), m.Sum(marksRemoved), m.Sum(ledgersRemoved)}
		if now != gone {
			gone = now
			end = time.Now().Add(max(time.Until(end), window/3))
			log.Printf("removed: %+v", gone)
		}
	}
	return gone, nil
}

func (w *writ) keepCold(ctx context.Context, duration time.Duration) (err error) {
	for began := time.Now(); err == nil && time.Since(began) < duration; {
		err = sleep(ctx, evictEvery)
		for _, h := range w.hosts {
			err = errors.Join(err, h.evictShardFiles())
		}
	}
	return err
}
