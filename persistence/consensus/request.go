package consensus

import (
	"encoding/binary"
	"errors"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
)

// What becomes of a request that does not succeed. Only after ErrUnknown may it take
// effect: with the others it has never been in a log.
var (
	ErrNotLeader = errors.New("this replica is not the leader")
	ErrBusy      = errors.New("leadership or membership is changing")
	ErrUnknown   = errors.New("leadership was lost before the entry was committed")
)

// Answer ends the request with a token.
type Answer struct {
	Token any
	Err   error
}

// requests are those that wait. Each token leaves once, in Apply or in Answers.
type requests struct {
	proposals []request // by index
	reads     []request // by round, and so by index
	// Rounds of heartbeats are numbered through all terms. Invariant: a majority has
	// followed this leader at some time after round confirmed began.
	round, confirmed uint64
}

type request struct {
	position // of a proposal's entry; of the last entry before a read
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

// Read is answered when a majority has confirmed, after this call, that this replica
// leads in the given term, and all that was proposed before it is applied. That is what
// an entry in its place would show, but nothing is written.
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

// commit hands entries to the state machine. Index and term tell a proposal's own entry
// from one that has taken its place.
func (c *Core) commit(entries []*pb.Entry) {
	for _, e := range entries {
		next := Committed{Entry: unpack(e)}
		if len(c.proposals) > 0 && c.proposals[0].position == (position{next.Index, next.Term}) {
			next.Token = c.proposals[0].token
			c.proposals = slices.Delete(c.proposals, 0, 1)
		}
		c.out.Apply = append(c.out.Apply, next)
	}
}

// settle answers the requests that have nothing more to wait for.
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
