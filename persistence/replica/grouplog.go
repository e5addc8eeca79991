package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"writ/persistence/consensus"
)

// groupLog is one replica's entries and stable values in the shared log store. The
// node's writer changes the entries, or the applier while it installs a snapshot, never
// both at once. A failure of the store ends the calling goroutine (see nodeLog), except
// in read.
type groupLog struct {
	node *nodeLog
	key  groupKey
	// oversize is told when the log has more than limit bytes; 0: no limit.
	limit    int64
	oversize chan struct{}

	mu sync.Mutex
	// The store has exactly the entries from first to last, once the batch in progress is
	// committed. Both are 0 in an empty log.
	first, last uint64
	sizes       logSizes
	// pinned is the lowest index that a snapshot on its way needs, until the given time.
	pinned      uint64
	pinnedUntil time.Time
	kept        map[string]kept // for backups, by holder
}

// newGroupLog finds the group's first and last index in the store.
func newGroupLog(node *nodeLog, key groupKey) *groupLog {
	l := &groupLog{node: node, key: key, oversize: make(chan struct{}, 1)}
	node.must("find log", func() error {
		it, err := node.db.NewIter(&pebble.IterOptions{LowerBound: key.log(0), UpperBound: key.end()})
		if err != nil {
			return err
		}
		if it.First() {
			l.first = indexOf(it.Key())
		}
		if it.Error() == nil && it.Last() {
			l.last = indexOf(it.Key())
		}
		return it.Close()
	})
	return l
}

func indexOf(key []byte) uint64 { return binary.BigEndian.Uint64(key[prefixLen+1:]) }

func (l *groupLog) bounds() (first, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.last
}

// scan shows the entries of [from, to) until visit has enough; their data is valid during
// the call only. Its errors concern this replica alone: an entry that is missing, or of a
// format to come.
func (l *groupLog) scan(from, to uint64, visit func(consensus.Entry) (more bool)) (own error) {
	l.node.must("read log", func() error {
		it, err := l.node.db.NewIter(&pebble.IterOptions{LowerBound: l.key.log(from), UpperBound: l.key.log(to)})
		if err != nil {
			return err
		}
		for it.First(); from < to; from++ {
			if !it.Valid() || indexOf(it.Key()) != from {
				own = quarantineErrorf("the log has no entry %d", from)
				break
			}
			e, err := parseEntry(it.Value(), from)
			if err != nil && !isNewer(err) {
				return cmp.Or(it.Close(), fmt.Errorf("shard %d index %d: %w", l.key.shard, from, err))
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

// load reads the whole log at a start, and checks it against the state machine.
func (l *groupLog) load(at consensus.Snapshot) (*consensus.Stored, error) {
	if least := l.number(stableEmptied); at.Index < least {
		return nil, quarantineErrorf("the shard file ends at index %d, but a snapshot up to index %d was installed: the newer file is lost", at.Index, least)
	}
	stored := &consensus.Stored{Vote: l.vote(), Snapshot: at, Installed: l.installed(at.Index)}
	var odd error
	if first, last := l.bounds(); first > 0 {
		if err := l.scan(first, last+1, func(e consensus.Entry) bool {
			l.sizes.add(e.Index, int64(entrySize(e)))
			odd = stored.Add(e)
			return odd == nil
		}); err != nil {
			return nil, err
		}
	}
	discard, err := stored.Check()
	if err = cmp.Or(odd, err); err != nil {
		return nil, quarantineErrorf("%v", err)
	}
	if discard {
		l.empty(at.Index)
	}
	return stored, nil
}

// read implements consensus.Config.Read. A hole in the meta group's log is a loss of the
// whole node's memory.
func (l *groupLog) read(from, to uint64, bytes int) (entries []consensus.Entry, err error) {
	err = aside(func() error {
		return l.scan(from, to, func(e consensus.Entry) bool {
			e.Data = slices.Clone(e.Data)
			entries, bytes = append(entries, e), bytes-entrySize(e)
			return bytes > 0
		})
	})
	if _, odd := quarantined(err); odd && l.key.shard == metaShard {
		l.node.fail(fmt.Errorf("meta group: %w: %w", errDamaged, err))
	}
	return entries, err
}

// write makes one write durable by itself.
func (l *groupLog) write(w consensus.Write) {
	b := l.node.db.NewBatch()
	l.stage(b, w)
	l.node.commit(b)
}

// stage puts a write into a batch.
func (l *groupLog) stage(b *pebble.Batch, w consensus.Write) {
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
				return fmt.Errorf("shard %d: entry %d after entry %d would leave a gap", l.key.shard, e.Index, l.last)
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
		signal(l.oversize)
	}
}

// empty removes all entries, behind the installation of a snapshot at an index. From then
// on no other file may be ahead of the log.
func (l *groupLog) empty(index uint64) {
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
