package consensus

import (
	"fmt"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// FetchBytes is the size at which a driver should end a [Fetch]. The entries become one message, behind which the
// messages of other groups may have to wait.
const FetchBytes = 256 << 10

// Fetch asks the driver for the entries on disk with From ≤ index < To. The driver may stop after the first.
type Fetch struct {
	From, To uint64
	rewrites int // storage.rewrites at the time of the request
}

// fetchMissing asks for the entries that the Raft library has missed, if the state machine or a responsive
// follower is waiting for them.
func (c *Core) fetchMissing() {
	for _, f := range c.log.missed {
		awaited := f.From == max(c.handedOut, c.status.Applied)+1 || len(c.followersAt(f.From)) > 0
		if awaited && !slices.Contains(c.fetching, f.From) {
			c.fetching, c.out.Fetch = append(c.fetching, f.From), append(c.out.Fetch, f)
		}
	}
	c.log.missed = c.log.missed[:0]
}

// followersAt returns the responsive followers that need the given entry next.
func (c *Core) followersAt(index uint64) (ids []uint64) {
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if c.status.Leads && p.Next == index && p.RecentActive && c.servers[id] != c.self {
			ids = append(ids, id)
		}
	})
	return ids
}

// Fetched passes the result of a Fetch to the Core. The result is ignored if the entries have been trimmed or
// replaced in the meantime, so the read need not be synchronized with writes. If Fetched returns an error, the log
// is damaged, and the Core must not be used again.
func (c *Core) Fetched(f Fetch, entries []Entry, err error) error {
	c.fetching = slices.DeleteFunc(c.fetching, func(from uint64) bool { return from == f.From })
	if f.rewrites != c.log.rewrites || f.From <= c.log.base() {
		c.advance()
		return nil
	}
	if err != nil {
		return err
	}
	defer func() { c.log.fetched = nil }()
	for i, e := range entries {
		if index := f.From + uint64(i); e.Index != index || e.Term != c.log.term(index) {
			return fmt.Errorf("the log gives entry %d of term %d for entry %d of term %d", e.Index, e.Term, index, c.log.term(index))
		}
		c.log.fetched = append(c.log.fetched, &pb.Entry{Index: new(e.Index), Term: new(e.Term), Data: pack(e.Kind, e.Data)})
	}
	// The library sends entries when a follower answers a heartbeat. This answer confirms no read, and the
	// follower already counts as responsive. The second round requests the entries after these.
	for _, next := range []uint64{f.From, f.From + uint64(len(entries))} {
		for _, id := range c.followersAt(next) {
			must(c.raft.Step(&pb.Message{Type: pb.MsgHeartbeatResp.Enum(), From: &id, Term: new(c.status.Term)}))
		}
	}
	c.advance()
	return nil
}
