package persistence

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"writ/persistence/internal/shardfile"
)

// Pause is called between the steps of long work, to slow it down. It must return within a fraction of
// a second. An error ends the work.
type Pause func() error

// Scrub checks the whole shard file, like the full check of [Open], but without blocking Apply. It does not
// fill the page cache. If it finds damage (a *[CorruptionError]), it also marks the store as failed.
//
// The space of the data that a scrub reads cannot be reused meanwhile, so a busy file grows. Once the file has grown by
// a quarter, the scrub stops calling the pause function and finishes at full speed.
func (s *Store) Scrub(ctx context.Context, pause Pause) error {
	var checked *shardfile.File
	if err := s.scanned(ctx, func(c *scan) error {
		checked = c.File()
		c.Pause = s.untilPinned(c, pause)
		return c.CheckFile()
	}); err != nil {
		return fmt.Errorf("scrub: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state.verified = s.state.verified || s.file.DB() == checked.DB()
	return nil
}

// maxPinned is the share by which a file may grow before a long read stops pausing.
const maxPinned = 0.25

// untilPinned returns a Pause that calls the given one until a scan has made the file grow too much.
func (c *contents) untilPinned(s *scan, pause Pause) Pause {
	hurry := sync.OnceFunc(func() {
		c.cfg.Logger.Debug("a long read runs at full speed, because the shard file grows until it ends",
			slog.Uint64("shard", uint64(c.cfg.Shard)))
	})
	return func() error {
		if s.PinnedShare() <= maxPinned {
			return pause()
		}
		hurry()
		return nil
	}
}

// Verified reports whether the whole file has been checked since it was opened.
func (s *Store) Verified() bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.state.verified
}
