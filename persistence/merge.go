package persistence

import (
	"errors"
	"log/slog"
	"time"

	"writ/persistence/internal/shardfile"
)

const (
	// spaceRetry is the pause before a merge looks for free disk space again.
	spaceRetry = time.Second
	// Beside commands, a merge rests for restPerStep times as long as its last step took, but at most for maxMergeRest.
	restPerStep  = 3
	maxMergeRest = 250 * time.Millisecond
)

// Reclaim starts a merge of obsolete data, even if there is too little of it for that to pay. Until it is merged,
// [Store.FileBytes] can only estimate its size. Reclaim does not block. Call it repeatedly while the size matters.
func (s *Store) Reclaim() {
	select {
	case s.flusher.reclaim <- struct{}{}:
	default:
	}
}

// mergeSlot returns the semaphore to acquire before calling merge, or nil if no merge can run now.
func (f *flusher) mergeSlot() chan<- struct{} {
	if f.resume != nil || f.file.Status().MergeBytes == 0 || !f.healthy() {
		return nil
	}
	return f.cfg.MergeSlot
}

// merge takes one step of a merge, and releases Config.MergeSlot.
func (f *flusher) merge() {
	defer f.releaseSlot(time.Now(), f.changes()) //nolint:forbidigo // it only paces merges, which change no data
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

// releaseSlot releases Config.MergeSlot after a step. If the shard has changed during the step, the slot first stays
// unused for a while, so that the log and the reads of commands find the disk free. Merges that are behind do not rest.
func (f *flusher) releaseSlot(began time.Time, changesBefore uint64) {
	release := func() { <-f.cfg.MergeSlot }
	if f.changes() == changesBefore || f.file.Status().Behind {
		release()
		return
	}
	time.AfterFunc(min(restPerStep*time.Since(began), maxMergeRest), release) //nolint:forbidigo // as in merge
}

func (f *flusher) changes() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.change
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
