package persistence

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"

	"writ/internal/platform/system"
)

// Pause is called between the steps of long work, which it slows down. It returns within a
// fraction of a second. An error ends the work.
type Pause func() error

// Scrub checks all of the file as a full [Open] does, while Apply goes on. It does not fill the
// page cache. If it finds a *[Damage] the store has failed.
//
// Flushes cannot reuse pages meanwhile, so a busy file grows. Once that has cost a quarter of its
// size, the scrub no longer pauses.
func (s *Store) Scrub(ctx context.Context, pause Pause) error {
	var checked *shardFile
	if err := s.scanned(ctx, func(c *scan) error {
		checked = c.file
		hurry := sync.OnceFunc(func() {
			s.cfg.Logger.Info("the scrub runs at full speed, because the shard file grows until it ends", slog.Uint64("shard", uint64(s.cfg.Shard)))
		})
		return c.checkFile(s.cfg, func() error {
			if c.heldBytes() <= c.tx.Size()/4 {
				return pause()
			}
			hurry()
			return nil
		})
	}); err != nil {
		return fmt.Errorf("scrub: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.verified = s.state.verified || s.file.db == checked.db
	return nil
}

// Verified reports whether all of the file has been checked since it was opened.
func (s *Store) Verified() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.state.verified
}

// heldBytes is the size of the pages that flushes have replaced and cannot reuse yet.
func (c *scan) heldBytes() int64 {
	return int64(c.file.db.Stats().PendingPageN) * int64(c.file.db.Info().PageSize)
}

func (c *scan) checkFile(want Config, pause Pause) error {
	f, err := c.pin(pause)
	if err != nil {
		return err
	}
	// An Orphan changes the identity in its head; the store has checked it when it opened the file.
	want.QuickOpen, want.anyIdentity = 0, true
	_, err = checkContent(f, f.size, c.path, want, false)
	return cmp.Or(f.stopped, err)
}

// uncached reads a file without leaving it in the page cache.
type uncached struct{ file *os.File }

func (u *uncached) ReadAt(b []byte, at int64) (int, error) { return system.ReadUncached(u.file, b, at) }

// pauseBytes are read between two pauses.
const pauseBytes = 256 << 10

// pinnedFile reads a shard file as it was when a scan began: bbolt does not overwrite a page that
// the scan's transaction can reach, except for the two meta pages.
type pinnedFile struct {
	scan  *scan
	metas []byte
	size  int64
	pause Pause // may be nil
	read  int
	// stopped tells the end of the scan from a file that cannot be read.
	stopped error
}

func (c *scan) pin(pause Pause) (*pinnedFile, error) {
	f := &pinnedFile{scan: c, size: c.tx.Size(), pause: pause, metas: make([]byte, 0, 2*c.file.db.Info().PageSize)}
	if _, err := c.tx.WriteTo(f); len(f.metas) < cap(f.metas) {
		return nil, err
	}
	return f, nil
}

// Write takes the meta pages from the beginning of a transaction's copy, and ends the copy.
func (f *pinnedFile) Write(b []byte) (int, error) {
	f.metas = append(f.metas, b...)
	if len(f.metas) == cap(f.metas) {
		return len(b), errEnough
	}
	return len(b), nil
}

func (f *pinnedFile) ReadAt(b []byte, at int64) (int, error) {
	f.read += len(b)
	if f.read >= pauseBytes {
		f.read, f.stopped = 0, f.scan.ended()
		if f.stopped == nil && f.pause != nil {
			f.stopped = f.pause()
		}
	}
	if f.stopped != nil {
		return 0, f.stopped
	}
	n, err := system.ReadUncached(f.scan.file.raw, b, at)
	if at < int64(len(f.metas)) {
		copy(b, f.metas[at:])
	}
	return n, err
}
