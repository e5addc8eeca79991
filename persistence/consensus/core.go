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

// These constants limit the log entries that are being sent to followers or applied. A single entry may
// exceed the byte limits.
const (
	messageBytes   = 1 << 20
	flightBytes    = 2 << 20 // for each follower, and for the state machine
	flightMessages = 256
	probeBytes     = 64 << 10 // for a follower whose last index is not known yet
)

// catchUpTicks is how long the leader keeps log entries for a follower that makes no progress. It is long
// enough for a reconnect or a slow flush.
const catchUpTicks = 25 * SilenceTicks

// ErrForgotten is the value with which a Core panics if its log has lost entries that it had acknowledged.
// The Core detects the loss when a leader's heartbeat carries a commit index beyond the end of the log.
var ErrForgotten = errors.New("the log has lost entries that this replica has acknowledged")

// Config describes a replica.
type Config struct {
	Self sharding.Server
	// Stored is the replica's state on disk. [Stored.Check] must have succeeded on it.
	Stored *Stored
	// Seed seeds the random election timeouts.
	Seed uint64
	// Eager makes a leader tell its followers of each commit at once. Otherwise they learn of it with the
	// next entry or heartbeat, which halves the number of messages.
	Eager bool
	// Delivers reports whether entries keep arriving at a follower, even if it acknowledges none. It may be nil.
	Delivers func(sharding.Server) bool
	// LosesPackets reports whether a server's node gets small packets from this one, but no large ones. It may be nil.
	LosesPackets func(sharding.Server) bool
}

// Output is the work that a Core hands to its driver, which is the caller that does all I/O for it.
type Output struct {
	// Send holds the messages that can be sent immediately.
	Send []Message
	// Writes must reach the disk in order, and each atomically. The driver calls Written for each write once
	// it is synced.
	Writes []Write
	// Apply holds the entries to apply to the state machine, in order. Call Core.Applied after applying them.
	Apply []Committed
	// Install identifies a snapshot that the caller must now install, or is nil. It is the token that was
	// passed to Core.Offer with that snapshot. The caller first applies all earlier entries. It then durably
	// records the installation, replaces the state with the snapshot, empties the log, and calls
	// Core.Written.
	Install any
	// Behind lists the followers that need a snapshot. The driver sends each one a snapshot, and calls
	// SnapshotSent whether or not that succeeds.
	Behind []Lagging
	// Fetch lists the entries to read from the log. The driver calls Fetched for each, in any order.
	Fetch []Fetch
	// Answers holds the results of reads, and of proposals whose entries will not appear in Output.Apply.
	Answers []Answer
	// Unreached is set if the leader has given way, and lists the voters that its entries do not reach.
	Unreached []sharding.Server
	// Diverged is the term of a leader whose log contradicts this replica's, or 0. That is possible only if a voter
	// has forgotten something. The Core ignores all messages from then on, and has left its log as it was. To go on,
	// the driver empties the log and the state machine, keeps the vote, and starts a Core with Stored.Emptied.
	Diverged uint64
}

// Lagging names a follower that needs a snapshot, and the term in which the leader asked to send it one.
type Lagging struct {
	Follower sharding.Server
	Term     uint64
}

// Write is one change of the log.
type Write struct {
	Vote *Vote // nil if the vote is unchanged
	// Entries are written to the log. They replace all stored entries at or after the index of Entries[0].
	Entries []Entry
	// Trim deletes the entries below this index.
	Trim uint64
	// Commit is a lower bound of the commit index, and is set together with Entries. Raft does not need it,
	// but it tells a forced recovery, and the check for Output.Diverged, which entries were certainly committed.
	Commit uint64
}

// Committed is an entry to apply. If this replica proposed the entry and its proposer is still waiting, Token
// is the value that the proposer passed to identify the proposal.
type Committed struct {
	Entry
	Token any
}

// Role is a replica's view of who leads.
type Role struct {
	Term      uint64
	Leader    sharding.Server // the leader of Term, or zero if none is known
	Leads     bool
	HandsOver bool
}

// Status describes a replica.
type Status struct {
	Role
	Commit, Applied uint64
	// Goal is the index that the replica must apply to count as caught up, or 0 if it is not known yet. It is
	// set to the leader's commit index when the replica first hears from a leader after a start or a long
	// silence. It does not follow later commits, because under load the replica might then never reach it.
	Goal uint64
	// Contacts counts the messages from leaders.
	Contacts uint64
	// Announced is the commit index in the latest of them. It is 0 while that leader has committed nothing in its
	// term, and so does not know what its predecessor has committed.
	Announced uint64
}

// Core is one replica of a group. It is not safe for concurrent use.
type Core struct {
	self    sharding.Server
	eager   bool
	raft    *raft.RawNode
	log     *storage
	servers []sharding.Server // the server for each id of the Raft library; index 0 (raft.None) is the zero Server
	tracked Members           // the Raft library's member list; equals log.configuration between Core calls
	vote    Vote              // the latest vote that was added to the disk queue
	status  Status
	out     Output

	// disk holds the writes that are not synced yet, in order. Those in disk[:issued] have been handed to the
	// caller in an Output. A snapshot installation is never outstanding at the same time as another write.
	disk     []diskStep
	issued   int
	offered  *diskStep     // set only during Offer
	applying []*pb.Message // responses to pass to the Raft library once their entries are applied
	// acked holds, for each connected follower, the tick at which that follower last accepted entries.
	acked       map[uint64]int
	heardCommit uint64   // the highest commit index in a message from a leader
	fetching    []uint64 // the first index of each outstanding Fetch
	handedOut   uint64   // the last index in an Output.Apply

	// agreed holds, for each follower, the latest term in which it has accepted entries from this replica.
	agreed       map[uint64]uint64
	storedCommit uint64 // see Stored.Commit
	emptied      uint64 // see Stored.Emptied
	diverged     bool   // see Output.Diverged

	election
	blockage
	requests
}

// diskStep is a write or a snapshot installation, with the messages that must wait until it is synced.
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
		agreed: map[uint64]uint64{}, storedCommit: stored.Commit, emptied: stored.Emptied,
		delivers: config.Delivers, losesPackets: config.LosesPackets,
		log:    &storage{outline: stored.log},
		status: Status{Role: Role{Term: stored.Vote.Term}, Commit: stored.Snapshot.Index, Applied: stored.Snapshot.Index},
		dice:   rand.New(rand.NewPCG(config.Seed, 0)), lastContact: map[uint64]int{},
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

// Output returns the work that has accumulated since the last call of Output.
func (c *Core) Output() (out Output) {
	out, c.out = c.out, Output{}
	return out
}

// BeEager turns Config.Eager on, so that from now on a leader tells its followers of each commit at once.
func (c *Core) BeEager() { c.eager = true }

// Status returns the replica's current state.
func (c *Core) Status() Status { return c.status }

// KnownCommit returns the highest commit index that this replica has heard of. It may be beyond the end of its log.
func (c *Core) KnownCommit() uint64 { return max(c.status.Commit, c.heardCommit) }

// Followers calls visit with the last index that each follower has synced, if this replica leads.
func (c *Core) Followers(visit func(follower sharding.Server, synced uint64)) {
	if c.status.Leads {
		c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			if c.servers[id] != c.self {
				visit(c.servers[id], p.Match)
			}
		})
	}
}

// Configuration returns the configuration that is in force, which may not be committed yet.
func (c *Core) Configuration() Configuration { return c.log.configuration() }

// Receive processes a message from another replica.
func (c *Core) Receive(m Message) {
	if m.To != c.self || m.From == c.self || c.diverged {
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
	switch {
	case c.contradicts(m.raft):
		c.diverged, c.out.Diverged = true, m.raft.GetTerm()
		return
	case c.isAheadOf(m.raft):
		return
	case m.Acknowledged() > c.log.last: // from a diverged follower; the library would panic
		return
	case (kind == pb.MsgPreVote || kind == pb.MsgVote) && m.raft.GetLogTerm() < c.emptied:
		return
	}
	ids := [...]uint64{c.id(m.From), c.id(c.self)} // one allocation
	m.raft.From, m.raft.To = &ids[0], &ids[1]
	sent := len(c.out.Send)
	c.log.campaigning = kind == pb.MsgTimeoutNow
	_ = c.raft.Step(m.raft) // it fails for responses from non-members, which can be ignored
	c.log.campaigning = false
	c.advance()
	if kind == pb.MsgAppResp && !m.raft.GetReject() {
		c.acked[m.raft.GetFrom()] = c.now
		c.agreed[m.raft.GetFrom()] = m.raft.GetTerm()
		c.dropCommitNotices(sent)
	}
	c.observeMessage(m)
}

// Written tells the Core that the oldest outstanding write or snapshot installation from its Output is
// synced.
func (c *Core) Written() {
	done, sent := c.disk[0], len(c.out.Send)
	c.disk = slices.Delete(c.disk, 0, 1)
	c.issued--
	c.status.Applied = max(c.status.Applied, done.snapshot.Index)
	c.release(done.then)
	c.advance()
	c.dropCommitNotices(sent)
}

// Applied tells the Core that the state machine has applied the entries up to an index.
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

// Trim deletes the entries below an index. The state machine must already have written their effects to disk.
func (c *Core) Trim(index uint64) {
	index = min(index, c.raft.BasicStatus().Applied)
	if index > c.log.base() {
		c.log.trim(index)
		c.disk = append(c.disk, diskStep{write: Write{Trim: index}})
		c.advance()
	}
}

// shrinkCache evicts the cached entries that have been applied, and that all connected followers have.
func (c *Core) shrinkCache() {
	if c.log.cached <= spareBytes {
		return
	}
	done := min(c.status.Applied, c.NeededByFollowers(0))
	for c.log.cached > spareBytes && c.log.cache[0].GetIndex() <= done {
		c.log.evict()
	}
}

// NeededByFollowers returns the index of the oldest entry that a leader must keep so that its followers can
// catch up from the log, or math.MaxUint64 if they need none. It ignores followers that have accepted no
// entries within catchUpTicks, and followers whose log ends before the index "limit".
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

// Spare reports whether the leader can commit without the given follower for now, because the leader and the
// voters that are faster than that follower form a majority. The callback reports whether a voter is faster.
// Voters that are silent or catching up do not count. Spare returns false while the follower itself is
// catching up, during a change of leader or members, and if Config.Eager is set.
func (c *Core) Spare(follower sharding.Server, faster func(sharding.Server) bool) bool {
	if c.eager || c.status.HandsOver || c.committedInTerm() <= c.log.configuration().Index {
		return false
	}
	votes, follows := 0, false
	c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
		switch s, replicates := c.servers[id], p.State == tracker.StateReplicate && p.Next > c.log.last; {
		case s == follower:
			follows = replicates && !p.IsLearner
		case s == c.self, replicates && !p.IsLearner && c.beat-c.lastContact[id] <= retryTicks && faster(s):
			votes++
		}
	})
	return follows && 2*votes > len(c.tracked.Voters)
}

// Trails reports whether this replica is a follower whose log extends beyond the commit index that it knows.
// In that case the leader is still committing entries, and will soon report a higher commit index. Trails
// always returns false if Config.Eager is set.
func (c *Core) Trails() bool {
	return !c.eager && !c.status.Leads && c.status.Leader.Node != "" && c.status.Commit < c.log.last
}

// Offer tells the Core that a complete snapshot has arrived from the leader of the given term. The token is
// any value by which the caller identifies the snapshot. If the Core accepts the snapshot, it returns the
// token in Output.Install. It refuses a snapshot that the log already covers.
//
// The snapshot must have been taken during that term. Every later leader then has its entries, so it counts as
// coming from the current leader. It is refused if the term is over and no leader is known.
func (c *Core) Offer(from sharding.Server, term uint64, s Snapshot, token any) (taken bool) {
	if term == 0 || slices.ContainsFunc(c.disk, func(d diskStep) bool { return d.install != nil }) {
		return false
	}
	if term < c.status.Term && c.status.Leader.Node != "" {
		from, term = c.status.Leader, c.status.Term
	}
	c.offered = &diskStep{install: token, snapshot: s}
	// Tell the library that this replica is the snapshot's only member. The library refuses a snapshot that
	// does not list this replica, and the real snapshot may have been taken before this replica joined.
	// Core.store sets the real members before the library does anything else.
	c.Receive(Message{From: from, To: c.self, raft: &pb.Message{Type: pb.MsgSnap.Enum(), Term: &term, Snapshot: &pb.Snapshot{
		Metadata: &pb.SnapshotMetadata{Index: &s.Index, Term: &s.Term, ConfState: &pb.ConfState{Voters: []uint64{c.id(c.self)}}},
	}}})
	taken, c.offered = c.offered == nil, nil
	return taken
}

// AwaitsSnapshot reports whether a follower that has appeared in Output.Behind still needs its snapshot.
func (c *Core) AwaitsSnapshot(follower sharding.Server) bool {
	return c.raft.Status().Progress[c.id(follower)].State == tracker.StateSnapshot
}

// SnapshotSent tells the Core that an attempt to send a snapshot has ended. A follower that still needs one
// appears in Output.Behind again.
func (c *Core) SnapshotSent(to sharding.Server) {
	c.raft.ReportSnapshot(c.id(to), raft.SnapshotFinish) // the leader then probes the follower's log
	c.advance()
}

// advance processes all pending output of the Raft library. It also updates the library's member list from
// the latest configuration in the log. Every method calls advance last, so that this list is never stale.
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
				// Hold the vote request until the term is synced, although the library would send it at once.
				// Otherwise the replica could be elected, forget the term in a crash, and lead the same term
				// again.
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
		if len(ready.Messages) == 0 && len(c.log.missed) > 0 {
			break // the library stays ready until the entries to apply have been fetched
		}
	}
	c.fetchMissing()
	if c.status.HandsOver {
		c.status.HandsOver = c.raft.BasicStatus().LeadTransferee != raft.None
	}
	c.settle()
	c.issue()
}

// store adds the vote, entries and snapshot in ready to the queue of disk writes.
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
	// Queue the snapshot after the vote, so that the vote's term reaches the disk first. Otherwise a crash
	// could leave the shard file with a later term than the stored vote, and the replica would conclude at
	// its next start that it has forgotten how it voted.
	if !raft.IsEmptySnap(ready.Snapshot) {
		c.log.reset(c.offered.snapshot)
		c.log.rewritten()
		c.tracked = Members{Voters: []sharding.Server{c.self}} // see Offer
		c.track(c.log.configuration().Members)
		c.disk, c.offered = append(c.disk, *c.offered), nil
	}
}

// issue moves queued disk steps into the Output, for the driver to write. It stops where necessary so that a
// snapshot installation never overlaps with another write.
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

// release delivers the Raft messages that were held back until a disk write was synced.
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
	if c.withholds(m) {
		return
	}
	if (Message{raft: m}).Size() > probeBytes {
		// Strip large entries from a probe, which is the message with which a leader finds out where a
		// follower's log ends. Probes are repeated at every heartbeat, and would saturate a slow link.
		c.raft.WithProgress(func(id uint64, _ raft.ProgressType, p tracker.Progress) {
			if id == m.GetTo() && p.State == tracker.StateProbe {
				m.Entries = nil
			}
		})
	}
	c.describeTerms(m)
	to := c.servers[m.GetTo()]
	m.From, m.To = nil, nil
	c.out.Send = append(c.out.Send, Message{From: c.self, To: to, committed: c.committedInTerm(), raft: m})
}

// dropCommitNotices removes the empty append messages from c.out.Send[from:]. Such a message usually only
// announces a new commit index. Dropping one is safe, because the next heartbeat has the same effect. Nothing
// is removed if Config.Eager is set. Nor is anything removed until this leader has committed an entry of its
// own term, and the commit index has passed the latest configuration entry.
func (c *Core) dropCommitNotices(from int) {
	if !c.eager && c.committedInTerm() > c.log.configuration().Index {
		kept := slices.DeleteFunc(c.out.Send[from:], func(m Message) bool { return m.Appends() && len(m.raft.GetEntries()) == 0 })
		c.out.Send = c.out.Send[:from+len(kept)]
	}
}

// committedInTerm returns the commit index if this replica leads and has committed an entry of its own term,
// and otherwise 0. Before that commit, a leader may not know everything that earlier leaders committed.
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
