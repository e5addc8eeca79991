package replica

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
)

// stamps holds this node's own timestamps, and the latest one from each peer. The struct is stored as JSON under the
// key stableStamps, so it is part of the disk format.
type stamps struct {
	timeline
	Peers map[string]peerStamp
}

// timeline says which stamps have been written to a data directory.
type timeline struct {
	Last uint64
	// Breaks lists the gaps that restarts have left. Each is a pair: the last stamp before a restart and the first
	// one after it. No stamp inside a gap was written to this directory.
	Breaks [][2]uint64
}

type peerStamp struct {
	Incarnation string
	Stamp       uint64
	// Run is the first stamp of the process that wrote Stamp, or 0 if that is not known. It tells apart two copies
	// that have run at the same time.
	Run uint64 `json:",omitempty"`
}

const (
	// A timeline keeps its recentBreaks latest gaps, and the longBreaks longest of the others. A node that is
	// restarted in a loop must not forget the weeks in which another copy of its directory ran.
	recentBreaks = 16
	longBreaks   = 16
)

// restart adds the gap between the last stamp and the first one of a new process.
func (t *timeline) restart(first uint64) {
	t.Breaks = append(t.Breaks, [2]uint64{t.Last, first})
	if older := t.Breaks[:max(0, len(t.Breaks)-recentBreaks)]; len(older) > longBreaks {
		shortest := slices.Index(older, slices.MinFunc(older, func(a, b [2]uint64) int { return cmp.Compare(a[1]-a[0], b[1]-b[0]) }))
		t.Breaks = slices.Delete(t.Breaks, shortest, shortest+1)
	}
}

// runOf returns the first stamp of the process that was running at a stamp, or 0 if that is too long ago.
func (t timeline) runOf(stamp uint64) (first uint64) {
	for _, b := range t.Breaks[max(0, len(t.Breaks)-recentBreaks):] {
		if b[1] <= stamp {
			first = b[1]
		}
	}
	return first
}

// lacks reports whether a stamp is from a time at which no process ran on the directory.
func (t timeline) lacks(s peerStamp) bool {
	return s.Stamp > t.Last || slices.ContainsFunc(t.Breaks, func(b [2]uint64) bool { return b[0] < s.Stamp && s.Stamp < b[1] })
}

// ranBeside reports whether a stamp is from another process than the one that ran on the directory at that time.
func (t timeline) ranBeside(s peerStamp) bool {
	run := t.runOf(s.Stamp)
	return !t.lacks(s) && run != 0 && s.Run != 0 && run != s.Run
}

// history pairs a node's own timeline with the latest stamp that the other node remembers of it.
type history struct {
	timeline
	witnessed peerStamp
}

// verdict is the result of comparing two nodes' stamps.
type verdict int

const (
	sharedHistory verdict = iota
	// selfIsOlder and peerIsOlder mean that only this one lacks a stamp, so its directory is an older copy.
	selfIsOlder
	peerIsOlder
	// forkedHistory means that a copy and its original have both run, and neither node can tell which is the copy.
	forkedHistory
)

// compareStamps judges the histories of this node and of a peer. If peer is nil, only this node's is checked.
func compareStamps(self history, peer *history) verdict {
	selfLacks := self.lacks(self.witnessed)
	peerLacks := peer != nil && peer.lacks(peer.witnessed)
	switch {
	case selfLacks && peerLacks, self.ranBeside(self.witnessed), peer != nil && peer.ranBeside(peer.witnessed):
		return forkedHistory
	case peerLacks:
		return peerIsOlder
	case selfLacks:
		return selfIsOlder
	}
	return sharedHistory
}

// selfReport is what a node tells a peer about its directory, along with the stamps.
type selfReport struct {
	timeline
	// process is random, and never 0.
	process uint64
	// run is the peerStamp.Run that the sender remembers of the receiver.
	run uint64
}

// encode returns the self-report as a list of uvarints. This is a wire format.
func (c selfReport) encode() (b []byte) {
	for _, n := range [...]uint64{c.process, c.run, c.Last, uint64(len(c.Breaks))} {
		b = binary.AppendUvarint(b, n)
	}
	for _, gap := range c.Breaks {
		b = binary.AppendUvarint(binary.AppendUvarint(b, gap[0]), gap[1])
	}
	return b
}

// decodeSelfReport returns the zero self-report if there is none, or if it is malformed.
func decodeSelfReport(b []byte) selfReport {
	ok := true
	next := func() uint64 {
		n, size := binary.Uvarint(b)
		b, ok = b[max(size, 0):], ok && size > 0
		return n
	}
	c := selfReport{process: next(), run: next(), Last: next()}
	for n := next(); n > 0 && ok; n-- {
		c.Breaks = append(c.Breaks, [2]uint64{next(), next()})
	}
	if !ok {
		return selfReport{}
	}
	return c
}

func formatStamp(stamp uint64) string {
	return time.UnixMilli(int64(stamp)).UTC().Format(time.RFC3339Nano)
}
