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

	"writ/base/model"
	"writ/base/system"
)

// A node starts to refuse commands long before its disk is full, because a store that fails to write stays
// out of its Raft group until the process is restarted.
const (
	// freeMinDefault is the default free space below which a node refuses commands.
	freeMinDefault = 256 << 20
	// ballastShare sets the size of the ballast file, which is 1/ballastShare of the minimum free space. That
	// file reserves space, and is deleted when the disk is low, so that work in flight can still be written.
	ballastShare = 4
	// CheckEvery is the interval between two checks of the free space.
	CheckEvery = 500 * time.Millisecond
)

// Guard monitors the free space of the data directory, whose subdirectories may be on separate disks. It is
// safe for concurrent use.
type Guard struct {
	dir     string
	freeMin uint64
	log     *slog.Logger
	low     atomic.Bool
	// directory holds the name of the fullest directory, as a string. It is stored before g.low is set, so it
	// always has a value while the disk is low on space.
	directory atomic.Value
	// onLow is called when the disk becomes low on space. The node should then transfer its leaderships.
	onLow func()
}

// NewGuard returns a Guard that requires freeMin bytes of free space. With 0, it uses the default.
func NewGuard(dir string, freeMin uint64, log *slog.Logger, onLow func()) *Guard {
	if freeMin == 0 {
		freeMin = freeMinDefault
	}
	return &Guard{dir: dir, freeMin: freeMin, log: log, onLow: onLow}
}

func (g *Guard) ballast() string { return filepath.Join(g.dir, "ballast") }

// Run checks the free space periodically until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	tick := time.NewTicker(CheckEvery)
	defer tick.Stop()
	for {
		g.check()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// Fullest returns the directory with the least free space among those that commands write to.
func (g *Guard) Fullest() (directory string, free, total uint64, err error) {
	directory = "the data directory"
	free, total, err = system.Space(g.dir)
	for _, part := range []string{"log", "shards"} { // these do not exist before the cluster has formed
		if f, t, err := system.Space(filepath.Join(g.dir, part)); err == nil && f < free {
			directory, free, total = part+"/ in the data directory", f, t
		}
	}
	return directory, free, total, err
}

// check compares the free space with the minimum. Once the free space has fallen below the minimum, it must
// exceed 1.5 times the minimum before the disk counts as healthy again.
func (g *Guard) check() {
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
		g.log.Error("the disk is nearly full: commands are refused, and leaderships are transferred",
			slog.String("directory", directory), slog.Uint64("free", free), slog.Uint64("wanted", g.freeMin))
		if err := os.Remove(g.ballast()); err != nil && !errors.Is(err, fs.ErrNotExist) {
			g.log.Warn("ballast not released", slog.Any("error", err))
		}
		g.onLow()
	case was && free > g.freeMin+g.freeMin/2:
		g.low.Store(false)
		g.log.Info("the disk has free space again", slog.Uint64("free", free))
	case !was && free > 2*g.freeMin:
		g.createBallast()
	}
}

// createBallast creates the ballast file and allocates its disk blocks. That file reserves space, which the
// Guard frees when the disk is nearly full.
func (g *Guard) createBallast() {
	f, err := os.OpenFile(g.ballast(), os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if err != nil {
		return // the file exists already, or cannot be created now; Guard.check will try again
	}
	err = system.Allocate(f, int64(g.freeMin/ballastShare))
	if err = errors.Join(err, f.Close()); err != nil {
		g.log.Warn("ballast not written", slog.Any("error", err))
		_ = os.Remove(g.ballast())
	}
}

// Reason explains why the node refuses commands for lack of disk space. It returns "" if there is enough.
func (g *Guard) Reason() string {
	if !g.low.Load() {
		return ""
	}
	return fmt.Sprintf("less than %d MiB are free on the data disk: free some space for %s", g.freeMin>>20, g.directory.Load())
}

// CheckSpace returns an error if writing shard files of the given size would leave less than the minimum free
// space on their disk.
func (g *Guard) CheckSpace(bytes int64) error {
	free, _, err := system.Space(filepath.Join(g.dir, "shards"))
	if errors.Is(err, fs.ErrNotExist) {
		free, _, err = system.Space(g.dir)
	}
	if err != nil {
		return err
	}
	if need := uint64(max(bytes, 0)); free < g.freeMin || free-g.freeMin < need {
		const mib = 1 << 20
		return fmt.Errorf("new shard files need %d MiB, and of the %d MiB free on their disk %d MiB must stay free (--free-min-mb): free some space",
			(need+mib-1)/mib, free/mib, g.freeMin/mib)
	}
	return nil
}

// Admit returns an OVERLOADED error while the disk is low on space.
func (g *Guard) Admit() error {
	if reason := g.Reason(); reason != "" {
		return model.Errorf(model.Overloaded, "%s", reason).With("limit", "disk").Retry(time.Second)
	}
	return nil
}
