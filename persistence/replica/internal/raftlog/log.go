package raftlog

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"writ/base/syncutil"
	"writ/persistence/consensus"
)

// Log holds one replica's Raft entries in the store that all of the node's replicas share. It also holds the
// replica's stable values, which are named values such as its term and vote. The entries are changed by the
// node's log writer goroutine, or by the group's applier while it installs a snapshot, but never by both at
// once. If the store fails, every method except Read ends the calling goroutine (see [Store]).
type Log struct {
	node *Store
	key  Key
	// oversize is signalled when the log exceeds limit bytes. A limit of 0 disables this.
	limit    int64
	oversize chan struct{}

	mu sync.Mutex
	// The fields first and last are the indexes of the log's first and last entry. They already include the
	// effect of a write batch that is still being committed. Both are 0 in an empty log.
	first, last uint64
	sizes       logSizes
	// pins protect the entries that the receivers of this replica's snapshots need.
	pins []*pin
	// peerPinned and peerPinnedUntil are the same for a snapshot that another replica is sending.
	peerPinned      uint64
	peerPinnedUntil time.Time
	kept            map[string]Hold // the entries that each backup still needs, by the name of the holder

	saving sync.Mutex        // serializes SaveHolds, and guards saved
	saved  map[string]uint64 // the stored value of stableHolds
}

// Log opens one replica's log. [Log.Oversize] is signalled when the log grows beyond the given limit, in
// bytes. A limit of 0 means no limit.
func (l *Store) Log(key Key, limit int64) *Log {
	log := &Log{node: l, key: key, limit: limit, oversize: make(chan struct{}, 1), kept: map[string]Hold{}}
	l.must("find log", func() error {
		it, err := l.db.NewIter(&pebble.IterOptions{LowerBound: key.log(0), UpperBound: key.end()})
		if err != nil {
			return err
		}
		if it.First() {
			log.first = indexOf(it.Key())
		}
		if it.Error() == nil && it.Last() {
			log.last = indexOf(it.Key())
		}
		return it.Close()
	})
	log.restoreHolds()
	return log
}

// Key returns the key of the replica that the log belongs to.
func (l *Log) Key() Key { return l.key }

// Locate returns the database, the key of the given entry, and the upper bound of the log's keys. It exists
// for tests that corrupt a log.
func (l *Log) Locate(index uint64) (db *pebble.DB, key, end []byte) {
	return l.node.db, l.key.log(index), l.key.end()
}

func indexOf(key []byte) uint64 { return binary.BigEndian.Uint64(key[prefixLen+1:]) }

// Bounds returns the first and last index of the log. Both are 0 if it is empty.
func (l *Log) Bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}

// Scan calls visit for the entries in [from, to) until it returns false. An entry's data is valid only during
// the call. Scan returns an error if an entry is missing or has a newer format. Such an error affects only
// this replica, not the whole store.
func (l *Log) Scan(from, to uint64, visit func(consensus.Entry) (more bool)) (own error) {
	l.node.must("read log", func() error {
		it, err := l.node.db.NewIter(&pebble.IterOptions{LowerBound: l.key.log(from), UpperBound: l.key.log(to)})
		if err != nil {
			return err
		}
		for it.First(); from < to; from++ {
			if !it.Valid() || indexOf(it.Key()) != from {
				own = Quarantinef("the log has no entry %d", from)
				break
			}
			e, err := parseEntry(it.Value(), from)
			if err != nil && !IsNewer(err) {
				return cmp.Or(it.Close(), fmt.Errorf("shard %d index %d: %w", l.key.Shard, from, err))
			}
			own = err
			if own != nil || !visit(e) {
				break
			}
			it.Next()
		}
		return it.Close()
	})
	return own
}

// Load reads the log at startup, and checks it against the state machine's snapshot.
func (l *Log) Load(at consensus.Snapshot) (*consensus.Stored, error) {
	if minIndex := l.number(stableEmptied); at.Index < minIndex {
		return nil, Quarantinef("the shard file ends at index %d, but a snapshot up to index %d was installed: the newer file is lost", at.Index, minIndex)
	}
	stored := &consensus.Stored{Vote: l.vote(), Snapshot: at, Installed: l.Installed(at.Index), Commit: l.Committed(), Emptied: l.number(stableRejoined)}
	var corrupt error
	add := func(e consensus.Entry, size int64) {
		l.sizes.add(e.Index, size)
		corrupt = cmp.Or(corrupt, stored.Add(e))
	}
	if first, last := l.Bounds(); first > 0 {
		next, err := l.skim(first, min(at.Index, last), add)
		if err == nil {
			err = l.Scan(next, last+1, func(e consensus.Entry) bool {
				add(e, int64(entrySize(e)))
				return corrupt == nil
			})
		}
		if err != nil {
			return nil, err
		}
	}
	discard, err := stored.Check()
	if err = cmp.Or(corrupt, err); err != nil {
		return nil, Quarantinef("%v", err)
	}
	if discard {
		l.Reset(at.Index)
	}
	return stored, nil
}

// minSkimmed is the size from which Load does not read all the entries that the snapshot contains.
const minSkimmed = 1 << 20

// skim passes the indexes and terms of the entries in [from, to) to add, and returns the first entry that it has not
// passed. Raft needs no more of entries that the snapshot contains, and reading their data for every shard would
// make a large node slow to start. Terms never fall, so a binary search finds where each one ends.
func (l *Log) skim(from, to uint64, add func(e consensus.Entry, size int64)) (uint64, error) {
	if from >= to {
		return from, nil
	}
	var bytes uint64
	l.node.must("measure log", func() (err error) {
		bytes, err = l.node.db.EstimateDiskUsage(l.key.log(from), l.key.log(to))
		return err
	})
	if bytes < minSkimmed {
		return from, nil
	}
	var err error
	termOf := func(index uint64) (term uint64) {
		err = cmp.Or(err, l.Scan(index, index+1, func(e consensus.Entry) bool {
			term = e.Term
			return false
		}))
		return term
	}
	size := int64(bytes / (to - from))
	for from < to && err == nil {
		term, end := termOf(from), to
		if termOf(to-1) != term {
			end = from + uint64(sort.Search(int(to-from), func(i int) bool { return termOf(from+uint64(i)) != term }))
		}
		for start := from; from < end; from++ {
			if from > start+consensus.TermSample {
				add(consensus.Entry{Index: from, Term: term, Kind: consensus.KindEmpty}, size)
				continue
			}
			err = cmp.Or(err, l.Scan(from, from+1, func(e consensus.Entry) bool {
				add(e, size)
				return false
			}))
		}
	}
	return from, err
}

// Read returns the entries in [from, to), and stops early once they reach the given size.
func (l *Log) Read(from, to uint64, bytes int) (entries []consensus.Entry, err error) {
	err = syncutil.Isolate(func() error {
		return l.Scan(from, to, func(e consensus.Entry) bool {
			e.Data = slices.Clone(e.Data)
			entries, bytes = append(entries, e), bytes-entrySize(e)
			return bytes > 0
		})
	})
	return entries, err
}

// Write commits one write in a batch of its own.
func (l *Log) Write(w consensus.Write) {
	b := l.node.db.NewBatch()
	l.stage(b, w)
	l.node.commit(b)
}

// stage puts a write into a batch.
func (l *Log) stage(b *pebble.Batch, w consensus.Write) {
	if w.Vote != nil {
		l.setVote(b, *w.Vote)
	}
	if w.Commit > 0 {
		l.setNumber(b, stableCommitted, w.Commit)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.node.must("append", func() (err error) {
		for _, e := range w.Entries {
			if l.last > 0 && e.Index > l.last+1 {
				return fmt.Errorf("shard %d: entry %d after entry %d would leave a gap", l.key.Shard, e.Index, l.last)
			}
			if e.Index <= l.last {
				err = errors.Join(err, b.DeleteRange(l.key.log(e.Index), l.key.end(), nil))
			}
			op := b.SetDeferred(logKeyLen, entrySize(e))
			copy(op.Key, l.key.log(e.Index))
			appendEntry(op.Value[:0], e)
			err = errors.Join(err, op.Finish())
			l.first, l.last = cmp.Or(l.first, e.Index), e.Index
			l.sizes.add(e.Index, int64(entrySize(e)))
		}
		if w.Trim > l.first {
			err = errors.Join(err, b.DeleteRange(l.key.log(l.first), l.key.log(w.Trim), nil))
			l.first = w.Trim
			l.sizes.cut(w.Trim)
		}
		return err
	})
	if l.limit > 0 && l.sizes.total > l.limit {
		syncutil.Signal(l.oversize)
	}
}

// Reset empties the log after a snapshot with the given index has replaced the shard file. It also records
// that index, because at startup a shard file may be ahead of the log only if it is a known snapshot. The
// previous snapshot's file is gone by now, so Reset clears its index (stableReplaced).
func (l *Log) Reset(index uint64) {
	b := l.node.db.NewBatch()
	l.setNumber(b, stableInstalled, index)
	l.setNumber(b, stableReplaced, 0)
	l.setNumber(b, stableEmptied, index)
	l.node.must("empty log", func() error { return b.DeleteRange(l.key.log(0), l.key.end(), nil) })
	l.node.commit(b)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.first, l.last, l.sizes = 0, 0, logSizes{}
}
