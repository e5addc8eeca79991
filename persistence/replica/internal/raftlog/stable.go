package raftlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"writ/persistence/consensus"
	"writ/sharding"
)

// Names of stable values. A vote counts if its term is the current one.
const (
	stableTerm     = "CurrentTerm"
	stableVoteTerm = "LastVoteTerm"
	stableVoteFor  = "LastVoteCand"
	// stableCreated stands from before the replica's file exists: a file without it
	// has lost its log, and with it the votes of this replica.
	stableCreated = "writ/born"
	// stableInstalled is the index of the last snapshot file that was swapped in,
	// written before it is: it explains a file that is ahead of its log.
	stableInstalled = "writ/installed"
	// stableReplaced is the index of the snapshot file whose place the installed one
	// takes, 0 for none: until the swap is done that one, too, may be ahead of its log.
	stableReplaced = "writ/replaced"
	// stableEmptied is the index of the last snapshot for which the log was emptied:
	// nothing else tells its loss from a replica that has never had anything.
	stableEmptied = "writ/emptied"
	// stableCommitted is the commit index as of the last append. Only Salvage reads it.
	stableCommitted = "writ/committed"
	// stableSeeded is the term with which a split has begun the log of a child.
	stableSeeded = "writ/seeded"
	// stableDropped stays for ever when a replica has been deleted.
	stableDropped = "writ/dropped"
	// stableAgeIndex is the log's last index at the time stableAgeTime, in Unix nanoseconds.
	stableAgeIndex = "writ/age-index"
	stableAgeTime  = "writ/age-time"
)

func (l *Log) setVote(b *pebble.Batch, v consensus.Vote) {
	l.setNumber(b, stableTerm, v.Term)
	if v.For != (sharding.Server{}) {
		l.setNumber(b, stableVoteTerm, v.Term)
		l.set(b, stableVoteFor, []byte(v.For.String()))
	}
}

// vote reads term and vote. One whose candidate cannot be read was given all the same,
// and nobody else gets it.
func (l *Log) vote() consensus.Vote {
	voted := l.number(stableVoteTerm)
	v := consensus.Vote{Term: max(l.number(stableTerm), voted)}
	if voted == v.Term && voted > 0 {
		var err error
		if v.For, err = sharding.ParseServer(string(l.Value(stableVoteFor))); err != nil {
			v.For = sharding.Server{Node: "unknown"}
		}
	}
	return v
}

// Put stores a named value durably.
func (l *Log) Put(name string, value []byte) {
	b := l.node.db.NewBatch()
	l.set(b, name, value)
	l.node.commit(b)
}

// Value returns a named value, or nil if there is none.
func (l *Log) Value(name string) (value []byte) {
	l.node.must("read stable value", func() error {
		found, closer, err := l.node.db.Get(l.key.stable([]byte(name)))
		if errors.Is(err, pebble.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		value = append([]byte{}, found...)
		return closer.Close()
	})
	return value
}

func (l *Log) number(name string) uint64 {
	value := l.Value(name)
	if len(value) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// Installing notes, before it is swapped in, the index of a snapshot file that takes
// the place of a file at another index.
func (l *Log) Installing(index, replaced uint64) {
	if !l.Installed(replaced) {
		replaced = 0 // its log reaches as far as it does
	}
	b := l.node.db.NewBatch()
	l.setNumber(b, stableInstalled, index)
	l.setNumber(b, stableReplaced, replaced)
	l.node.commit(b)
}

// Installed reports whether a file at an index is a snapshot that was swapped in: it
// may be ahead of its log.
func (l *Log) Installed(index uint64) bool {
	return index > 0 && (l.LastInstalled() == index || l.number(stableReplaced) == index)
}

// Pristine reports whether the group has never taken part in anything.
func (l *Log) Pristine() bool {
	_, last := l.Bounds()
	return l.number(stableTerm) == 0 && last == 0
}

func (l *Log) setNumber(b *pebble.Batch, name string, value uint64) {
	l.set(b, name, binary.BigEndian.AppendUint64(nil, value))
}

func (l *Log) set(b *pebble.Batch, name string, value []byte) {
	l.node.must("set stable value", func() error { return b.Set(l.key.stable([]byte(name)), value, nil) })
}

// Seed begins a log behind a snapshot.
func (l *Log) Seed(index, term uint64) {
	b := l.node.db.NewBatch()
	l.set(b, stableCreated, []byte{1})
	l.setVote(b, consensus.Vote{Term: term})
	l.setNumber(b, stableInstalled, index)
	l.setNumber(b, stableSeeded, term)
	l.node.commit(b)
}

// OnlySeeded reports whether nothing has happened since seed. Every vote and every entry belongs
// to a later term.
func (l *Log) OnlySeeded() bool {
	term := l.number(stableSeeded)
	return term > 0 && l.vote().Term == term
}

// Lags describes how the log is behind its replica's file, or returns "".
func (l *Log) Lags(index, term uint64) string {
	_, last := l.Bounds()
	current := l.number(stableTerm)
	switch {
	case !l.Created():
		return "the log has no record of this replica"
	case term > current:
		return fmt.Sprintf("the file is of term %d, the stored term is %d: votes are lost", term, current)
	case last < index && !l.Installed(index):
		return fmt.Sprintf("the file is at index %d, the log ends at %d", index, last)
	}
	return ""
}

// MarkCreated records that the replica exists. It must be called before the replica's file is created.
func (l *Log) MarkCreated() { l.Put(stableCreated, []byte{1}) }

// Created reports whether [Log.MarkCreated] or [Log.Seed] was ever called for the replica.
func (l *Log) Created() bool { return l.Value(stableCreated) != nil }

// Dropped reports whether the replica was deleted with [Store.Drop].
func (l *Log) Dropped() bool { return l.Value(stableDropped) != nil }

// Committed returns the commit index as of the last append.
func (l *Log) Committed() uint64 { return l.number(stableCommitted) }

// LastInstalled returns the index of the last snapshot that was installed, or 0.
func (l *Log) LastInstalled() uint64 { return l.number(stableInstalled) }

// AgeMark returns the index and the time, in Unix nanoseconds, that [Log.SetAgeMark] stored last.
func (l *Log) AgeMark() (index uint64, at int64) {
	return l.number(stableAgeIndex), int64(l.number(stableAgeTime))
}

// SetAgeMark durably records the log's last index together with the current time.
func (l *Log) SetAgeMark(now time.Time) {
	_, last := l.Bounds()
	b := l.node.db.NewBatch()
	l.setNumber(b, stableAgeIndex, last)
	l.setNumber(b, stableAgeTime, uint64(now.UnixNano()))
	l.node.commit(b)
}
