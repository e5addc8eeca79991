package replica

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/replica/internal/raftlog"
)

const (
	// A replica keeps failing if it could not be reopened for outageLimit, or has failed maxRelapses times in a row.
	// Serving for relapseWithin ends such a row.
	outageLimit   = 30 * time.Second
	maxRelapses   = 4
	relapseWithin = 10 * time.Minute
	// stuckAfter is how long a failed replica may take to close before the node asks for a restart.
	stuckAfter = 10 * time.Second
	// restartInterval is the least time between two restarts for the same replica.
	restartInterval = 24 * time.Hour
	// stableRestart is the key under which a replica's log stores when it last asked for a restart, in Unix seconds.
	stableRestart = "writ/restart"
)

var errBacklog = errors.New("the disk does not keep up")

// failures is the history of a replica, across all attempts of this process to reopen it. It is safe for concurrent use.
type failures struct {
	mu       sync.Mutex
	opened   time.Time
	down     time.Time // zero while the replica serves
	relapses int
	retried  time.Time // the end of the last failed attempt to reopen it, so that a long check does not count
	index    uint64    // the highest entry that it has reached
}

func (f *failures) noteOpen() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.opened = time.Now()
	f.down = time.Time{}
}

// note records that the replica has failed at an entry, or could not be reopened.
func (f *failures) note(index uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.index = max(f.index, index, 1)
	if !f.down.IsZero() {
		f.retried = time.Now()
		return
	}
	if time.Since(f.opened) > relapseWithin {
		f.relapses = 0
	}
	f.relapses++
	f.down = time.Now()
}

func (f *failures) isDown() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.down.IsZero()
}

// failingIndex returns [Status.FailingIndex].
func (f *failures) failingIndex() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.down.IsZero() && (f.relapses >= maxRelapses || f.retried.Sub(f.down) >= outageLimit) {
		return f.index
	}
	return 0
}

func (h *Host) failuresOf(key raftlog.Key) *failures {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failures[key] == nil {
		h.failures[key] = &failures{}
	}
	return h.failures[key]
}

// noteFailure counts a failure, unless a new replica on this node would have it too.
func (r *Replica) noteFailure(err error) {
	full := system.IsDiskFull(err) || r.host.config.LowOnSpace()
	if !full && !errors.Is(err, errBacklog) && !raftlog.IsNewer(err) && !r.host.LogFailed() {
		r.failures.note(max(r.applied.Load(), r.applying.Load()))
	}
}

// mayBeIntact reports whether a file could not be opened because of its disk, or of a bug.
func mayBeIntact(err error) bool {
	_, unreadable := errors.AsType[*persistence.ReadError](err)
	_, bug := errors.AsType[*persistence.BugError](err)
	return unreadable || bug || system.IsDiskFault(err)
}

// closeFailed closes a failed replica, and reports whether it has stopped. That may never happen on a bad disk, so only
// the first call waits, and only briefly.
func (r *Replica) closeFailed() bool {
	if !r.abandoned.Swap(true) {
		_ = syncutil.Within(closeLimit, r.close) // the error only repeats the known failure
		if !r.stopped() {
			r.host.goroutine.Go(r.askForRestart)
		}
	}
	return r.stopped()
}

func (r *Replica) stopped() bool { return r.closed.Load() && r.ended.Load() }

// askForRestart makes [Host.NeedsRestart] true if the replica stays unable to close. It first notes that in the log, so
// that a file on which the next process hangs too cannot keep the node's other shards restarting.
func (r *Replica) askForRestart() {
	if !syncutil.Sleep(r.host.ctx, stuckAfter) || r.stopped() || r.host.Replica(r.key.Shard) != r {
		return
	}
	if last := r.log.Value(stableRestart); len(last) == 8 && time.Since(time.Unix(int64(binary.BigEndian.Uint64(last)), 0)).Abs() < restartInterval {
		r.logger.Error("a failed replica cannot close, and a restart has not helped: check the disk")
		return
	}
	r.log.Put(stableRestart, binary.BigEndian.AppendUint64(nil, uint64(time.Now().Unix())))
	r.logger.Error("a failed replica cannot close: /healthz fails, so that the node is restarted")
	r.wantsRestart.Store(true)
}

// NeedsRestart reports whether the shared log or a replica has failed in a way that only a new process can overcome.
func (h *Host) NeedsRestart() bool {
	return h.LogFailed() || slices.ContainsFunc(h.Replicas(), func(r *Replica) bool { return r.wantsRestart.Load() && !r.stopped() })
}
