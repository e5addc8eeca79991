package sim_test

import (
	"cmp"
	"encoding/binary"
	"math/rand/v2"
	"slices"

	"writ/persistence/consensus"
)

// logState is what a replica keeps in its node's log.
type logState struct {
	vote      consensus.Vote
	entries   []consensus.Entry
	installed [2]uint64 // the snapshot that was about to be swapped in, and the file before it
}

func (s *logState) write(w consensus.Write) {
	s.vote = *cmp.Or(w.Vote, &s.vote)
	s.entries = append(slices.DeleteFunc(s.entries, func(e consensus.Entry) bool {
		return e.Index < w.Trim || len(w.Entries) > 0 && e.Index >= w.Entries[0].Index
	}), w.Entries...)
}

// disk holds a replica's log. A power cut leaves what was synced and some of the changes
// behind that, as a write-ahead log with a torn end does.
type disk struct {
	generation      uint64
	current, synced logState
	unsynced        []func(*logState)
}

func (d *disk) change(f func(*logState)) {
	f(&d.current)
	d.unsynced = append(d.unsynced, f)
}

func (d *disk) sync(changes int) {
	for _, f := range d.unsynced[:changes] {
		f(&d.synced)
	}
	d.unsynced = d.unsynced[changes:]
}

func (d *disk) lose(dice *rand.Rand) (torn bool) {
	d.sync(dice.IntN(len(d.unsynced)+1) * dice.IntN(2))
	torn = len(d.unsynced) > 0
	d.current, d.unsynced = d.synced, nil
	d.current.entries = slices.Clone(d.synced.entries)
	return torn
}

func (d *disk) read(from, to uint64) []consensus.Entry {
	return slices.DeleteFunc(slices.Clone(d.current.entries), func(e consensus.Entry) bool { return e.Index < from || e.Index >= min(to, from+16) })
}

// flush holds a shard file as it was around a flush, without the merges that follow it.
type flush struct{ before, after []byte }

// powerCut is a shard file that a power cut has met while it was flushed: bbolt
// has synced its pages and not the head that makes them valid, or not even them.
func powerCut(before, after []byte, dice *rand.Rand) []byte {
	const page, heads = 4096, 2
	if dice.IntN(3) == 0 {
		return before
	}
	torn := slices.Clone(after)
	newest := 0
	if transaction(after[page:]) > transaction(after) {
		newest = 1
	}
	copy(torn[newest*page:(newest+1)*page], before[newest*page:])
	if dice.IntN(2) == 0 {
		return torn // the pages have reached the disk
	}
	// Some of what the transaction of that head wrote is lost. A transaction
	// writes only pages that the one before does not use.
	if transaction(after[newest*page:]) != max(transaction(before), transaction(before[page:]))+1 {
		return torn // more than one transaction: the first one's pages were synced
	}
	for p := heads; p*page < len(after); p++ {
		if dice.IntN(2) != 0 {
			continue
		}
		lost := torn[p*page : min((p+1)*page, len(torn))]
		clear(lost)
		if p*page < len(before) {
			copy(lost, before[p*page:])
		}
	}
	return torn
}

// transaction is the number in a bbolt head: the valid head with the higher one
// counts.
func transaction(head []byte) uint64 { return binary.NativeEndian.Uint64(head[16+48:]) }
