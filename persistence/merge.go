package persistence

import (
	"errors"
	"log/slog"
	"time"

	"writ/persistence/internal/shardfile"
)

// spaceRetry is the pause before a merge looks for free disk space again.
const spaceRetry = time.Second

// mergeSlot returns the semaphore to acquire before calling merge, or nil if no merge can run now.
func (f *flusher) mergeSlot() chan<- struct{} {
	if f.resume != nil || f.file.Status().MergeBytes == 0 || !f.healthy() {
		return nil
	}
	return f.cfg.MergeSlot
}

// merge takes one step of a merge, and releases Config.MergeSlot.
func (f *flusher) merge() {
	defer func() { <-f.cfg.MergeSlot }()
	defer f.cfg.Merging()()
	f.rearrange(func() (*shardfile.File, error) {
		file, err := f.file.Merge()
		if errors.Is(err, shardfile.ErrNoSpace) {
			f.resume = time.After(spaceRetry)
			f.notePause(err)
			return file, nil
		}
		f.notePause(nil)
		return file, err
	})
}

func (f *flusher) notePause(reason error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if reason != nil && f.state.mergesPaused == nil {
		f.cfg.Logger.Warn("merges in the shard file are paused", slog.Any("error", reason))
	}
	f.state.mergesPaused = reason
}

// catchUp holds a flush back while the merges are far behind. The unflushed changes then grow, and their limit slows
// the commands down before more runs would slow the reads down.
func (f *flusher) catchUp() {
	for f.file.Status().Congested {
		slot := f.mergeSlot()
		if slot == nil {
			return
		}
		select {
		case slot <- struct{}{}:
			f.merge()
		case <-f.closing:
			return
		}
	}
}
