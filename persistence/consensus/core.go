package consensus

import (
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"math/rand/v2"
	"slices"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"

	"writ/sharding"
)

// Bounds of what is on its way. One entry may be larger than any of them.
const (
	messageBytes   = 1 << 20
	flightBytes    = 2 << 20 // to one follower, and to the state machine
	flightMessages = 256
	probeBytes     = 64 << 10 // to a follower of which it is not known where its log ends
)

// catchUpTicks is how long a follower may make no progress before the log is no longer kept
// for it. It outlasts a broken connection and a slow flush.
const catchUpTicks = 25 * SilenceTicks

// ErrForgotten is what a Core panics with when its leader shows that the log has lost
// entries which this replica has acknowledged.
var ErrForgotten = errors.New("the log has lost entries that this replica has acknowledged")

// Config describes a replica.
type Config struct {
	Self sharding.Server
	// Stored has passed its Check.
	Stored *Stored
	// Read gives written entries of [from, to): the first, and more up to about so many
	// bytes.
	Read func(from, to uint64, bytes int) ([]Entry, error)
	// Seed decides the election timeouts.
	Seed uint64
	// Eager tells followers of a commit at once. Otherwise they hear of it with the next
	// entry or heartbeat, which saves half of all messages.
	Eager bool
}

// Output is what the driver has to do.
type Output struct {
	// Send may leave at once.
	Send []Message
	// Writes reach the disk in their order, each as a whole or not at all. The driver
	// calls Written for each when it is synced.
	Writes []Write
	// Apply goes to the state machine in order. The driver then calls Applied.
	Apply []Committed
	// Install is the token of an offered snapshot, or nil. Behind all that was to be
	// applied, the driver durably notes the snapshot as installed, swaps it in, empties
	// the log, and calls Written.
	Install any
	// Behind are followers that need a snapshot. The driver has it offered to them, and
	// calls SnapshotSent whatever comes of it.
	Behind []Lagging
	// Answers end reads, and proposals that do not appear in Apply.
	Answers []Answer
}

// Lagging is a follower that needs a snapshot from the leader of a term.
type Lagging struct {
	Follower sharding.Server
	Term     uint64
}

// Write is one change of the log.
type Write struct {
	Vote *Vote // nil: as it was
	// Entries take the place of all entries from the first one's index on.
	Entries []Entry
	// Trim: the entries below this index go.
	Trim uint64
	// Commit, with Entries: the log is committed at least up to here. Raft does not need it. It
	// tells a forced recovery which entries are certain.
	Commit uint64
}

// Committed is an entry to apply, with the token of its proposal if that waits here.
type Committed struct {
	Entry
	Token any
}

// Role is a replica's view of who leads.
type Role struct {
	Term      uint64
	Leader    sharding.Server // of Term; zero: none is known
	Leads     bool
	HandsOver bool
}

// Status describes a replica.
type Status struct {
	Role
	Commit, Applied uint64
	// Goal is what a leader had committed when it was first heard after the start or
	// after a long silence; 0: none was. It stays, since one that moves with the load
	// might never be met. Who has applied it has caught up.
	Goal uint64
	// Contacts counts the messages from leaders.
	Contacts uint64
}

// Core is one replica of a group. It is not safe for concurrent use.
type Core struct {
	self    sharding.Server
	eager   bool
	raft    *raft.RawNode
	log     *storage
	servers []sharding.Server // by id; the first is the zero Server, as raft.None
	tracked Members           // by the library; between calls, those of log.configuration
	vote    Vote              // as of the last write in disk
	status  Status
	out     Output

	// disk is what is not synced yet, in order; the driver has got disk[:issued].
	// Invariant: an installation is issued only alone.
	disk     []diskStep
	issued   int
	offered  *diskStep     // during Offer
	applying []*pb.Message // what to tell the library as the state machine gets on
	// acked is the tick at which each follower that is still connected last accepted entries.
	acked map[uint64]int

	election
	requests
}

// diskStep is a write or an installation, and the messages that wait for it.
type diskStep struct {
	write    Write
	install  any
	snapshot Snapshot
	then     []*pb.Message
}

// New starts a replica as a follower.
func New(config Config) *Core {
	stored := config.Stored
	c := &Core{
		self: config.Self, eager: config.Eager, servers: []sharding.Server{{}}, vote: stored.Vote, acked: map[uint64]int{},
		log:      &storage{outline: stored.log, read: config.Read},
		status:   Status{Role: Role{Term: stored.Vote.Term}, Commit: stored.Snapshot.Index, Applied: stored.Snapshot.Index},
		election: election{dice: rand.New(rand.NewPCG(config.Seed, 0)), lastContact: map[uint64]int{}},
	}
	c.log.initial = &pb.HardState{Term: new(c.vote.Term), Vote: new(c.id(c.vote.For)), Commit: new(c.status.Commit)}
	var err error
	c.raft, err = raft.NewRawNode(&raft.Config{
		ID: c.id(c.self), Storage: c.log, Applied: c.status.Applied,
		HeartbeatTick: 1, ElectionTick: quorumTicks, CheckQuorum: true, PreVote: true,
		AsyncStorageWrites: true, DisableProposalForwarding: true,
		MaxSizePerMsg: messageBytes, MaxCommittedSizePerReady: flightBytes,
		MaxInflightMsgs: flightMessages, MaxInflightBytes: flightBytes,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	must(err)
	c.track(c.log.configuration().Members)
	c.campaignIn(retryTicks)
	if len(c.tracked.Voters) == 1 {
		c.Campaign()
	}
	return c
}

// Output takes what the calls since the last one have left to do.
func (c *Core) Output() (out Output) {
	out, c.out = c.out, Output{}
	return out
}

// BeEager sets Config.Eager from now on.
func (c *Core) BeEager() { c.eager = true }

// Status is the replica's state now.
func (c *Core) Status() Status { return c.status }

// Configuration is the one that holds: it may not be committed.
func (c *Core) Configuration() Configuration { return c.log.configuration() }

// Receive takes a message from another replica.
func (c *Core) Receive(m Message) {
	if m.To != c.self || m.From == c.self {
		return
	}
	if m.raft == nil {
		c.Lost(m.From.Node)
		return
	}
	kind := m.raft.GetType()
	if kind == pb.MsgHeartbeat && m.raft.GetTerm() >= c.status.Term && m.raft.GetCommit() > c.log.last {
		panic(fmt.Errorf("%w: it ends at %d, and %s knows of %d", ErrForgotten, c.log.last, m.From.Node, m.raft.GetCommit()))
	}
	m.raft.From, m.raft.To = new(c.id(m.From)), new(c.id(c.self))
	sent := len(c.out.Send)
	_ = c.raft.Step(m.raft) // it refuses the answers of those who are no members
	c.advance()
	if kind == pb.MsgAppResp && !m.raft.GetReject() {
		c.acked[m.raft.GetFrom()] = c.now
		c.dropCommitNotices(sent)
	}
	c.observeMessage(m)
}

// Written says that the oldest write or installation is synced.
func (c *Core) Written() {
	done, sent := c.disk[0], len(c.out.Send)
	c.disk = slices.Delete(c.disk, 0, 1)
	c.issued--
	c.status.Applied = max(c.status.Applied, done.snapshot.Index)
	c.release(done.then)
	c.advance()
	c.dropCommitNotices(sent)
}

// Applied says that the state machine has applied the entries up to an index.
func (c *Core) Applied(index uint64) {
	c.status.Applied = index
	for len(c.applying) > 0 {
		if entries := c.applying[0].GetEntries(); entries[len(entries)-1].GetIndex() > index {
			break
		}
		must(c.raft.Step(c.applying[0]))
		c.applying = slices.Delete(c.applying, 0, 1)
	}
	c.advance()
}

// Trim gives up the entries below an index, up to which the state machine is durable.
func (c *Core) Trim(index uint64) {
	index = min(index, c.raft.BasicStatus().Applied)
	if index > c.log.base() {
		c.log.trim(index)
		c.disk = append(c.disk, diskStep{write: Write{Trim: index}})
		c.advance()
	}
}

// NeededByFollowers is the first entry that a leader must keep so that its followers can
// catch up from the log, or math.MaxUint64. A follower counts if it has accepted entries
// within catchUpTicks and is not behind the index limit.
func (c *Core) NeededByFollowers(limit uint64) uint64 {
	first := uint64(math.MaxUint64)
	if !c.status.Leads {
		return first
	}
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		if at, ok := c.acked[id]; ok && c.now-at <= catchUpTicks && p.Match >= max(limit, c.log.base()) {
			first = min(first, p.Match)
		}
	})
	return first
}

// Offer says that a snapshot has come whole from the leader of a term. If it is taken,
// its token appears in Output.Install. One that is late, or that the log reaches, is not.
func (c *Core) Offer(from sharding.Server, term uint64, s Snapshot, token any) (taken bool) {
	if term == 0 || slices.ContainsFunc(c.disk, func(d diskStep) bool { return d.install != nil }) {
		return false
	}
	c.offered = &diskStep{install: token, snapshot: s}
	// The library takes only a snapshot of which this replica is a member, and a copy may
	// be older than that. It is told the true members before it does anything else.
	c.Receive(Message{From: from, To: c.self, raft: &pb.Message{Type: pb.MsgSnap.Enum(), Term: &term, Snapshot: &pb.Snapshot{
		Metadata: &pb.SnapshotMetadata{Index: &s.Index, Term: &s.Term, ConfState: &pb.ConfState{Voters: []uint64{c.id(c.self)}}},
	}}})
	taken, c.offered = c.offered == nil, nil
	return taken
}

// SnapshotSent ends the sending of a snapshot. A follower that still needs one appears
// in Output.Behind again.
func (c *Core) SnapshotSent(to sharding.Server) {
	c.raft.ReportSnapshot(c.id(to), raft.SnapshotFinish) // the leader asks where its log ends
	c.advance()
}

// advance takes over all that the library has decided. Every call ends with it, so the
// library never acts on a log whose configuration it has not been told.
func (c *Core) advance() {
	for c.raft.HasReady() {
		ready := c.raft.Ready()
		var held []*pb.Message
		c.store(&ready)
		c.observe(&ready)
		for _, m := range ready.Messages {
			switch kind := m.GetType(); kind { //nolint:exhaustive // all others are sent
			case pb.MsgStorageAppend:
				held = append(held, m.GetResponses()...)
			case pb.MsgVote:
				// The library would send it at once. The others' votes could then elect a
				// replica that forgets the term in a crash, and leads it a second time.
				held = append(held, m)
			case pb.MsgStorageApply:
				c.commit(m.GetEntries())
				c.applying = append(c.applying, m.GetResponses()...)
			case pb.MsgSnap:
				c.out.Behind = append(c.out.Behind, Lagging{c.servers[m.GetTo()], m.GetTerm()})
			default:
				c.send(m)
			}
		}
		if n := len(c.disk); n > 0 {
			c.disk[n-1].then = append(c.disk[n-1].then, held...)
		} else {
			c.release(held)
		}
	}
	if c.status.HandsOver {
		c.status.HandsOver = c.raft.BasicStatus().LeadTransferee != raft.None
	}
	c.settle()
	c.issue()
}

// store queues what has to reach the disk.
func (c *Core) store(ready *raft.Ready) {
	var w Write
	if vote := (Vote{ready.GetTerm(), c.servers[ready.GetVote()]}); ready.HardState != nil && vote != c.vote {
		c.vote, w.Vote = vote, new(vote)
	}
	if len(ready.Entries) > 0 {
		w.Entries = c.log.append(ready.Entries)
		w.Commit = max(c.status.Commit, ready.GetCommit())
		c.track(c.log.configuration().Members)
	}
	if w.Vote != nil || w.Entries != nil {
		c.disk = append(c.disk, diskStep{write: w})
	}
	// A snapshot comes without entries, and behind its term: a file of a later term than
	// the remembered one is taken for lost votes.
	if !raft.IsEmptySnap(ready.Snapshot) {
		c.log.reset(c.offered.snapshot)
		c.log.cache, c.log.cached = nil, 0
		c.tracked = Members{Voters: []sharding.Server{c.self}} // see Offer
		c.track(c.log.configuration().Members)
		c.disk, c.offered = append(c.disk, *c.offered), nil
	}
}

// issue hands the driver what may be written now.
func (c *Core) issue() {
	for ; c.issued < len(c.disk); c.issued++ {
		switch next := c.disk[c.issued]; {
		case c.issued > 0 && (next.install != nil || c.disk[0].install != nil):
			return
		case next.install != nil:
			c.out.Install = next.install
		default:
			c.out.Writes = append(c.out.Writes, next.write)
		}
	}
}

// release delivers messages that have waited for the disk.
func (c *Core) release(held []*pb.Message) {
	for _, m := range held {
		if c.servers[m.GetTo()] == c.self {
			_ = c.raft.Step(m) // as in Receive
		} else {
			c.send(m)
		}
	}
}

func (c *Core) send(m *pb.Message) {
	bytes := 0
	for _, e := range m.GetEntries() {
		bytes += len(e.GetData())
	}
	if bytes > probeBytes {
		// A probe is repeated with every heartbeat: large ones would choke a slow link.
		c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			if id == m.GetTo() && p.State == tracker.StateProbe {
				m.Entries = nil
			}
		})
	}
	to := c.servers[m.GetTo()]
	m.From, m.To = nil, nil
	c.out.Send = append(c.out.Send, Message{From: c.self, To: to, committed: c.committedInTerm(), raft: m})
}

// dropCommitNotices takes the appends without entries out of Send[from:]: see
// Config.Eager. If one was more than a notice, the next heartbeat makes up for it.
func (c *Core) dropCommitNotices(from int) {
	if !c.eager && c.committedInTerm() > c.log.configuration().Index {
		kept := slices.DeleteFunc(c.out.Send[from:], func(m Message) bool { return m.Appends() && len(m.raft.GetEntries()) == 0 })
		c.out.Send = c.out.Send[:from+len(kept)]
	}
}

// committedInTerm is the commit index of a leader that has committed an entry of its
// term, else 0. Only then does it know all that was committed before it.
func (c *Core) committedInTerm() uint64 {
	if c.status.Leads && c.log.term(c.status.Commit) == c.status.Term {
		return c.status.Commit
	}
	return 0
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
