package replica

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"writ/persistence/consensus"
	"writ/sharding"
)

// Names of stable values. A vote counts if its term is the current one.
const (
	stableTerm     = "CurrentTerm"
	stableVoteTerm = "LastVoteTerm"
	stableVoteFor  = "LastVoteCand"
	// stableBorn stands from before the replica's file exists: a file without it
	// has lost its log, and with it the votes of this replica.
	stableBorn = "writ/born"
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
)

func (l *groupLog) setVote(b *pebble.Batch, v consensus.Vote) {
	l.setNumber(b, stableTerm, v.Term)
	if v.For != (Server{}) {
		l.setNumber(b, stableVoteTerm, v.Term)
		l.set(b, stableVoteFor, []byte(v.For.String()))
	}
}

// vote reads term and vote. One whose candidate cannot be read was given all the same,
// and nobody else gets it.
func (l *groupLog) vote() consensus.Vote {
	voted := l.number(stableVoteTerm)
	v := consensus.Vote{Term: max(l.number(stableTerm), voted)}
	if voted == v.Term && voted > 0 {
		var err error
		if v.For, err = sharding.ParseServer(string(l.value(stableVoteFor))); err != nil {
			v.For = Server{Node: "unknown"}
		}
	}
	return v
}

func (l *groupLog) put(name string, value []byte) {
	b := l.node.db.NewBatch()
	l.set(b, name, value)
	l.node.commit(b)
}

func (l *groupLog) value(name string) (value []byte) {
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

func (l *groupLog) number(name string) uint64 {
	value := l.value(name)
	if len(value) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(value)
}

// installing notes, before it is swapped in, the index of a snapshot file that takes
// the place of a file at another index.
func (l *groupLog) installing(index, replaced uint64) {
	if !l.installed(replaced) {
		replaced = 0 // its log reaches as far as it does
	}
	b := l.node.db.NewBatch()
	l.setNumber(b, stableInstalled, index)
	l.setNumber(b, stableReplaced, replaced)
	l.node.commit(b)
}

// installed reports whether a file at an index is a snapshot that was swapped in: it
// may be ahead of its log.
func (l *groupLog) installed(index uint64) bool {
	return index > 0 && (l.number(stableInstalled) == index || l.number(stableReplaced) == index)
}

// pristine reports whether the group has never taken part in anything.
func (l *groupLog) pristine() bool {
	_, last := l.bounds()
	return l.number(stableTerm) == 0 && last == 0
}

func (l *groupLog) setNumber(b *pebble.Batch, name string, value uint64) {
	l.set(b, name, binary.BigEndian.AppendUint64(nil, value))
}

func (l *groupLog) set(b *pebble.Batch, name string, value []byte) {
	l.node.must("set stable value", func() error { return b.Set(l.key.stable([]byte(name)), value, nil) })
}
