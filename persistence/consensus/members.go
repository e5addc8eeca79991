package consensus

import (
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/go-msgpack/v2/codec"
	pb "go.etcd.io/raft/v3/raftpb"

	"writ/sharding"
)

// Members are the servers of a group. Their slices are never changed in place.
type Members struct{ Voters, Learners []sharding.Server }

// Configuration is the members that the entry at an index has set. Index 0: none.
type Configuration struct {
	Index uint64
	Members
}

// All are the voters and then the learners.
func (m Members) All() []sharding.Server { return slices.Concat(m.Voters, m.Learners) }

// Votes reports whether a server is a voter.
func (m Members) Votes(s sharding.Server) bool { return slices.Contains(m.Voters, s) }

// Has reports whether a server is a voter or a learner.
func (m Members) Has(s sharding.Server) bool { return m.Votes(s) || slices.Contains(m.Learners, s) }

// Without is the members but one.
func (m Members) Without(s sharding.Server) Members {
	is := func(other sharding.Server) bool { return other == s }
	return Members{slices.DeleteFunc(slices.Clone(m.Voters), is), slices.DeleteFunc(slices.Clone(m.Learners), is)}
}

// WithVoter is the members with s among the voters.
func (m Members) WithVoter(s sharding.Server) Members {
	m = m.Without(s)
	m.Voters = append(m.Voters, s)
	return m
}

// WithLearner is the members with s among the learners.
func (m Members) WithLearner(s sharding.Server) Members {
	m = m.Without(s)
	m.Learners = append(m.Learners, s)
	return m
}

// StoredMembers is the disk format of members: MessagePack in log entries and shard
// files, JSON in snapshots of the meta group.
type StoredMembers struct{ Servers []storedServer }

type storedServer struct {
	Suffrage int // 0: it votes
	ID       string
}

// Stored is the members in their disk format.
func (m Members) Stored() (stored StoredMembers) {
	for _, s := range m.Voters {
		stored.Servers = append(stored.Servers, storedServer{0, s.String()})
	}
	for _, s := range m.Learners {
		stored.Servers = append(stored.Servers, storedServer{1, s.String()})
	}
	return stored
}

// Members reads the disk format.
func (stored StoredMembers) Members() (m Members, err error) {
	for _, member := range stored.Servers {
		switch s, err := sharding.ParseServer(member.ID); {
		case err != nil:
			return Members{}, err
		case member.Suffrage == 0:
			m = m.WithVoter(s)
		default:
			m = m.WithLearner(s)
		}
	}
	if len(m.Voters) == 0 {
		return Members{}, errors.New("it has no voter")
	}
	return m, nil
}

// Encode is the data of a configuration entry.
func (m Members) Encode() (data []byte) {
	codec.NewEncoderBytes(&data, &codec.MsgpackHandle{}).MustEncode(m.Stored())
	return data
}

// DecodeConfiguration reads the data of the configuration entry at an index.
func DecodeConfiguration(index uint64, data []byte) (c Configuration, err error) {
	if index == 0 {
		return c, nil
	}
	var stored StoredMembers
	if err = codec.NewDecoderBytes(data, &codec.MsgpackHandle{}).Decode(&stored); err == nil {
		c.Members, err = stored.Members()
	}
	if err != nil {
		return c, fmt.Errorf("the configuration of index %d cannot be read: %w", index, err)
	}
	c.Index = index
	return c, nil
}

// Change proposes other members in the place of the configuration at index base. It
// is answered like Propose.
//
// Majorities of two configurations overlap only if these differ by one voter. That no
// others are ever in use together takes two more rules: the configuration before is
// committed, and so is an entry of this term, which shuts out what earlier leaders
// have begun. A leader keeps its own vote: it has to hand over first.
func (c *Core) Change(base uint64, next Members, token any) {
	now, differ := c.log.configuration(), 0
	for _, s := range slices.Concat(now.Voters, next.Voters) {
		if now.Votes(s) != next.Votes(s) {
			differ++
		}
	}
	switch {
	case !c.status.Leads:
		c.answer(token, ErrNotLeader)
	case now.Index != base || c.committedInTerm() < now.Index || c.status.HandsOver:
		c.answer(token, ErrBusy)
	case differ > 1 || !next.Votes(c.self):
		c.answer(token, errors.New("a membership change may add or remove only one voter, and not the leader"))
	default:
		// First, so that a server is not sent its own removal: with the longest log and
		// no right to stand, it could keep the others from being elected.
		c.track(next)
		c.propose(KindConfiguration, next.Encode(), token)
		c.confirmReads() // those whose answers they wait for may be gone
	}
}

// track makes the library count these members. It takes one change at a time and
// must never be left without a voter.
func (c *Core) track(next Members) {
	change := func(how pb.ConfChangeType, s sharding.Server) {
		c.raft.ApplyConfChange(&pb.ConfChange{Type: &how, NodeId: new(c.id(s))})
	}
	for _, s := range next.Voters {
		if !c.tracked.Votes(s) {
			change(pb.ConfChangeAddNode, s)
		}
	}
	for _, s := range next.Learners {
		if !slices.Contains(c.tracked.Learners, s) {
			change(pb.ConfChangeAddLearnerNode, s)
		}
	}
	for _, s := range c.tracked.All() {
		if !next.Has(s) {
			change(pb.ConfChangeRemoveNode, s)
		}
	}
	c.tracked = next
}

// id is the library's number for a server. It means nothing outside this Core: disks
// and messages carry names.
func (c *Core) id(s sharding.Server) uint64 {
	i := slices.Index(c.servers, s)
	if i < 0 {
		i, c.servers = len(c.servers), append(c.servers, s)
	}
	return uint64(i)
}
