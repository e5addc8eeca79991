package raftlog

import (
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// MinTrailing is the minimum number of entries that a log keeps, so that a follower which lags briefly does
// not need a snapshot.
const MinTrailing = 64

// CatchUpLimit returns the lowest index from which a follower should catch up by reading the log. For a
// follower that is further behind, it is cheaper to send a snapshot, whose size is snapshotBytes.
//
// The index is chosen so that the entries after it are larger in total than a snapshot. If a follower's link
// is faster than the rate of writes, less than that is written while it receives a snapshot. It can then
// catch up from the log, and needs no second snapshot.
func (l *Log) CatchUpLimit(snapshotBytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sizes.before(snapshotBytes + maxHeldLogs*l.limit)
}

// FirstNeeded returns the index of the oldest entry that must stay when the log is trimmed. The given number
// of newest entries stay. So do all entries from the given floor on, which is the first index that a restart
// would replay, and those that a backup or the receiver of a snapshot still needs. Pins below catchUpLimit are
// ignored, which bounds the log; see [Log.CatchUpLimit].
func (l *Log) FirstNeeded(keep, floor, catchUpLimit uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	index := l.last + 1 - min(l.last, keep)
	index = min(index, floor)
	index, _ = l.retained(index, catchUpLimit)
	return index
}

// Retainer is what keeps entries in a log.
type Retainer int

// These are the retainers.
const (
	Nobody       Retainer = iota
	Backup                // see [Log.Keep]
	OwnSnapshot           // see [Log.Pin]
	PeerSnapshot          // see [Log.PinForPeer]
)

// RetainerBefore returns what needs the oldest of the entries before index. catchUpLimit is as in [Log.FirstNeeded].
func (l *Log) RetainerBefore(index, catchUpLimit uint64) Retainer {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, by := l.retained(index, catchUpLimit)
	return by
}

// retained lowers an index to the oldest entry that a pin or a hold retains. The caller holds mu.
func (l *Log) retained(index, catchUpLimit uint64) (_ uint64, by Retainer) {
	oldest := max(catchUpLimit, max(l.first, 1)-1) // a pin is useless once entries after it are gone
	for _, p := range l.pins {
		if !p.expired() && p.index >= oldest && p.index < index {
			index, by = p.index, OwnSnapshot
		}
	}
	if time.Now().Before(l.peerPinnedUntil) && l.peerPinned >= oldest && l.peerPinned < index {
		index, by = l.peerPinned, PeerSnapshot
	}
	if held := l.firstHeld(index); held < index {
		return held, Backup
	}
	return index, by
}

// EntriesIn returns how many of the newest entries add up to about the given size, but at least MinTrailing.
func (l *Log) EntriesIn(bytes int64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.last-min(l.last, l.sizes.before(bytes)), MinTrailing)
}

// pin protects the entries at or after an index from trimming.
type pin struct {
	index uint64
	until time.Time // zero until the pin is released
}

func (p *pin) released() bool { return !p.until.IsZero() }

func (p *pin) expired() bool { return p.released() && !time.Now().Before(p.until) }

// Pin protects the entries at or after index from trimming, so that the receiver of a snapshot can catch up. The pin
// lasts until release is called, and then for the given grace period. A second call can only shorten that period.
func (l *Log) Pin(index uint64) (release func(grace time.Duration)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &pin{index: index}
	l.pins = append(slices.DeleteFunc(l.pins, (*pin).expired), p)
	return func(grace time.Duration) {
		l.mu.Lock()
		defer l.mu.Unlock()
		if until := time.Now().Add(grace); !p.released() || until.Before(p.until) {
			p.until = until
		}
	}
}

// DropReleasedPins ends the grace periods of all pins.
func (l *Log) DropReleasedPins() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pins = slices.DeleteFunc(l.pins, (*pin).released)
}

// PinForPeer pins entries until the given time, for a snapshot that another replica is sending. It does not replace a
// lower pin that is still in force.
func (l *Log) PinForPeer(index uint64, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	outgrown := l.peerPinned+1 < l.first
	if index <= l.peerPinned || outgrown || time.Now().After(l.peerPinnedUntil) {
		l.peerPinned, l.peerPinnedUntil = index, until
	}
}

// logSizes tracks approximately how many bytes of a log follow a given index.
type logSizes struct {
	total int64
	marks []sizeMark // ascending
}

// sizeMark holds the total size of a range of log entries. The range begins just after the previous mark's
// index, and ends at this mark's index.
type sizeMark struct {
	index uint64
	bytes int64
}

const markBytes = 1 << 20

func (s *logSizes) add(last uint64, bytes int64) {
	s.total += bytes
	if n := len(s.marks); n > 0 && s.marks[n-1].bytes < markBytes {
		s.marks[n-1].bytes += bytes
		s.marks[n-1].index = last
		return
	}
	s.marks = append(s.marks, sizeMark{last, bytes})
}

// before returns the highest log index such that the entries after it add up to at least the given number of
// bytes. It returns 0 if there is no such index.
func (s *logSizes) before(keep int64) uint64 {
	above := int64(0)
	for _, mark := range slices.Backward(s.marks) {
		if above >= keep {
			return mark.index
		}
		above += mark.bytes
	}
	return 0
}

// cut forgets the entries below index.
func (s *logSizes) cut(index uint64) {
	n := 0
	for n < len(s.marks) && s.marks[n].index < index {
		s.total -= s.marks[n].bytes
		n++
	}
	s.marks = append(s.marks[:0:0], s.marks[n:]...)
}

// HoldsBefore reports whether the store still has an entry below index. It reads the store itself, because
// [Log.Bounds] already reflects a trim before the entries are actually deleted.
func (l *Log) HoldsBefore(index uint64) (holds bool) {
	l.node.must("find log", func() error {
		it, err := l.node.db.NewIter(&pebble.IterOptions{LowerBound: l.key.log(0), UpperBound: l.key.log(index)})
		if err != nil {
			return err
		}
		holds = it.First()
		return it.Close()
	})
	return holds
}

// Oversize returns a channel that is signalled whenever the log has grown beyond its limit.
func (l *Log) Oversize() <-chan struct{} { return l.oversize }

// Size returns the approximate size of the log's entries in bytes.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.sizes.total
}
