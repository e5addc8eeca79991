package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// These are the errors with which a proposal or a read can fail. A proposal that fails with ErrUnknown may
// still take effect. A proposal that fails with one of the other two errors was never added to a log.
var (
	ErrNotLeader = errors.New("this replica is not the leader")
	ErrBusy      = errors.New("leadership or membership is changing")
	ErrUnknown   = errors.New("leadership was lost before the entry was committed")
)

// Answer is the result of a proposal or a read. Its token identifies the request.
type Answer struct {
	Token any
	Err   error
}

// requests holds the proposals and reads that are waiting for their results. Each has a token, with which the
// caller identifies it. The core hands each token back exactly once, in Output.Apply or Output.Answers.
type requests struct {
	proposals []request // ordered by index
	reads     []request // ordered by round, and therefore by index
	// To confirm its leadership for reads, a leader sends rounds of heartbeats. Their numbering continues
	// from term to term. The field round is the number of the latest round that was sent, and the field
	// confirmed is the number of the latest round that a majority has acknowledged.
	round, confirmed uint64
}

type request struct {
	position // of a proposal's own log entry; for a read, of the last entry before it
	round    uint64
	token    any
}

// Propose appends a command, if this replica leads in the given term.
func (c *Core) Propose(term uint64, data []byte, token any) {
	switch {
	case !c.status.Leads || term != c.status.Term:
		c.answer(token, ErrNotLeader)
	case c.status.HandsOver:
		c.answer(token, ErrBusy)
	default:
		c.propose(KindCommand, data, token)
	}
}

func (c *Core) propose(kind Kind, data []byte, token any) {
	must(c.raft.Propose(pack(kind, data)))
	c.proposals = append(c.proposals, request{position: position{c.log.last + 1, c.status.Term}, token: token})
	c.advance()
}

// Read starts a linearizable read, which writes nothing to the log. The read is answered once all earlier
// proposals are applied, and a majority has confirmed that this replica leads in the given term. A
// confirmation from before this call does not count.
func (c *Core) Read(term uint64, token any) {
	if !c.status.Leads || term != c.status.Term {
		c.answer(token, ErrNotLeader)
		return
	}
	c.reads = append(c.reads, request{position{c.log.last, term}, c.round + 1, token})
	c.confirmReads()
}

func (c *Core) confirmReads() {
	if len(c.reads) > 0 {
		c.round++
		c.raft.ReadIndex(binary.BigEndian.AppendUint64(nil, c.round))
		c.advance()
	}
}

// commit adds committed entries to Output.Apply, each with the token of the local proposal that created it,
// if any. A proposal must match in both index and term, because another leader's entry may have replaced it
// at that index.
func (c *Core) commit(entries []*pb.Entry) {
	for _, e := range entries {
		next := Committed{Entry: unpack(e)}
		if len(c.proposals) > 0 && c.proposals[0].position == (position{next.Index, next.Term}) {
			next.Token = c.proposals[0].token
			c.proposals = slices.Delete(c.proposals, 0, 1)
		}
		c.out.Apply, c.handedOut = append(c.out.Apply, next), next.Index
	}
}

// settle answers the requests that have completed or can no longer complete.
func (c *Core) settle() {
	deposed := func(r request) bool { return !c.status.Leads || r.term != c.status.Term }
	c.proposals = slices.DeleteFunc(c.proposals, func(p request) bool {
		if !deposed(p) || c.log.base() < p.index && p.index <= c.status.Commit && c.log.term(p.index) == p.term {
			return false
		}
		c.answer(p.token, ErrUnknown)
		return true
	})
	c.reads = slices.DeleteFunc(c.reads, func(r request) bool {
		switch {
		case deposed(r):
			c.answer(r.token, ErrNotLeader)
		case r.round <= c.confirmed && r.index <= c.status.Applied:
			c.answer(r.token, nil)
		default:
			return false
		}
		return true
	})
}

func (c *Core) answer(token any, err error) {
	c.out.Answers = append(c.out.Answers, Answer{token, err})
}
