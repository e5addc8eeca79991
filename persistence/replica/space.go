package replica

import (
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
)

// diskSpace tracks the disk space that is reserved, but not yet written, for shard files that are being
// copied or received. The file system still reports that space as free, so concurrent transfers could
// together overfill the disk. When a node comes back, all its shards may need a transfer at once. A diskSpace
// is safe for concurrent use.
type diskSpace struct {
	ask func(bytes int64) error // Config.CheckSpace

	mu       sync.Mutex
	reserved int64
}

// reserve reserves space for a file, or returns why there is not enough.
func (r *diskSpace) reserve(bytes int64) (*reservation, error) {
	r.mu.Lock()
	r.reserved += bytes
	all := r.reserved
	r.mu.Unlock()
	if err := r.ask(all); err != nil {
		r.give(bytes)
		return nil, fmt.Errorf("not enough disk space for a shard file: %w", err)
	}
	return &reservation{diskSpace: r, left: bytes}, nil
}

func (r *diskSpace) give(bytes int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reserved -= bytes
}

// reservation is the disk space that is reserved for the unwritten part of one file. It is not safe for
// concurrent use.
type reservation struct {
	diskSpace *diskSpace
	left      int64
}

// use shrinks the reservation by the given number of bytes, which the caller is about to write.
func (p *reservation) use(bytes int64) {
	p.left -= bytes
	p.diskSpace.give(bytes)
}

// end releases the unused space.
func (p *reservation) end() {
	p.diskSpace.give(p.left)
	p.left = 0
}

// spaceWarning records why there is not enough disk space for a replica's file, so that the reason is logged
// once instead of at every retry.
type spaceWarning struct{ reason atomic.Pointer[string] }

// note records the result of an attempt to reserve disk space, where a nil err means success. It logs only
// when space runs out and when it becomes available again.
func (s *spaceWarning) note(logger *slog.Logger, err error) {
	if err == nil {
		if s.reason.Swap(nil) != nil {
			logger.Info("there is enough disk space for the shard file again")
		}
		return
	}
	reason := err.Error()
	if s.reason.Swap(&reason) == nil {
		logger.Error("not enough disk space to transfer a shard file; retrying", slog.Any("error", err))
	}
}

// why returns the error message of the last attempt to reserve disk space, or "" if there is enough space.
func (s *spaceWarning) why() string {
	if reason := s.reason.Load(); reason != nil {
		return *reason
	}
	return ""
}

// over clears the low-disk-space warning. Call it when the file that did not fit is no longer needed.
func (s *spaceWarning) over() { s.reason.Store(nil) }
