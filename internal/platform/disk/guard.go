package disk

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	"writ/internal/platform/system"
)

// A disk that fills up is dealt with long before it is full: a store that cannot
// write is lost to its group until the process is restarted.
const (
	// freeMinDefault is the free space below which a node takes no commands.
	freeMinDefault = 256 << 20
	// ballastShare of the free space wanted lies in a file that is removed then,
	// so that what is in flight can still be written.
	ballastShare = 4
	// CheckEvery is how often a disk is looked at.
	CheckEvery = 500 * time.Millisecond
)

// Guard watches the free space of the data directory, parts of which may be disks of
// their own. It is safe for concurrent use.
type Guard struct {
	dir       string
	freeMin   uint64
	log       *slog.Logger
	low       atomic.Bool
	directory atomic.Value // string: the fullest one; set before low
	// onLow is called when the disk has become low: leaderships should go, now.
	onLow func()
}

// NewGuard makes a guard that wants freeMin bytes free; 0 stands for the default.
func NewGuard(dir string, freeMin uint64, log *slog.Logger, onLow func()) *Guard {
	if freeMin == 0 {
		freeMin = freeMinDefault
	}
	return &Guard{dir: dir, freeMin: freeMin, log: log, onLow: onLow}
}

func (g *Guard) ballast() string { return filepath.Join(g.dir, "ballast") }

// Run watches until the context ends.
func (g *Guard) Run(ctx context.Context) {
	tick := time.NewTicker(CheckEvery)
	defer tick.Stop()
	for {
		g.look()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// Fullest finds the disk with the least free space among those that commands fill.
func (g *Guard) Fullest() (directory string, free, total uint64, err error) {
	directory = "the data directory"
	free, total, err = system.Space(g.dir)
	for _, part := range []string{"log", "shards"} { // not there before the cluster forms
		if f, t, err := system.Space(filepath.Join(g.dir, part)); err == nil && f < free {
			directory, free, total = part+"/ in the data directory", f, t
		}
	}
	return directory, free, total, err
}

// look compares the free space with the watermark. A disk that was low must gain
// some more than that before it counts as good again.
func (g *Guard) look() {
	directory, free, _, err := g.Fullest()
	if err != nil {
		g.log.Warn("free space is not known", slog.Any("error", err))
		return
	}
	g.directory.Store(directory)
	was := g.low.Load()
	switch {
	case free < g.freeMin && !was:
		g.low.Store(true)
		g.log.Error("the disk is nearly full: no commands are taken, leaderships are handed over",
			slog.String("folder", directory), slog.Uint64("free", free), slog.Uint64("wanted", g.freeMin))
		if err := os.Remove(g.ballast()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			g.log.Warn("ballast not released", slog.Any("error", err))
		}
		g.onLow()
	case was && free > g.freeMin+g.freeMin/2:
		g.low.Store(false)
		g.log.Info("the disk has free space again", slog.Uint64("free", free))
	case !was && free > 2*g.freeMin:
		g.load()
	}
}

// load puts the ballast in place, in real blocks.
func (g *Guard) load() {
	f, err := os.OpenFile(g.ballast(), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return // it is there
	}
	err = system.Allocate(f, int64(g.freeMin/ballastShare))
	if err = errors.Join(err, f.Close()); err != nil {
		g.log.Warn("ballast not written", slog.Any("error", err))
		_ = os.Remove(g.ballast())
	}
}

// Reason says why the disk keeps the node from serving, "" if it does not.
func (g *Guard) Reason() string {
	if !g.low.Load() {
		return ""
	}
	return fmt.Sprintf("less than %d MiB are free on the data disk: free some space for %s", g.freeMin>>20, g.directory.Load())
}

// CheckSpace refuses shard files on their way that would take what must stay free.
func (g *Guard) CheckSpace(bytes int64) error {
	free, _, err := system.Space(g.dir)
	if err != nil {
		return err
	}
	if need := uint64(max(bytes, 0)); free < g.freeMin || free-g.freeMin < need {
		const mib = 1 << 20
		return fmt.Errorf("shard files on their way need %d MiB, and of the %d MiB free on the data disk %d MiB must stay free (--free-min-mb): free some space",
			(need+mib-1)/mib, free/mib, g.freeMin/mib)
	}
	return nil
}

// Admit refuses commands while the disk is low.
func (g *Guard) Admit() error {
	if reason := g.Reason(); reason != "" {
		return entity.Errorf(entity.Overloaded, "%s", reason).With("limit", "disk").Retry(time.Second)
	}
	return nil
}
