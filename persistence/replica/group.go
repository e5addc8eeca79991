package replica

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
	"writ/sharding"
)

// Server is the Raft identity of one replica of a group. It is never reused for another replica.
type Server = sharding.Server

// stopLimit bounds the wait for the goroutines of a healthy group. They end at once
// unless a disk hangs.
const stopLimit = 10 * time.Second

// group is one Raft group on this node. It holds everything that shards and the meta group have in common.
type group struct {
	host      *Host
	self      Server
	key       raftlog.Key
	timing    Timing
	logger    *slog.Logger
	log       *raftlog.Log
	machine   machine
	committed *syncutil.Queue[applyTask]

	// Only the loop's goroutine uses these fields.
	core           *consensus.Core
	touched        bool
	held           heldWork
	commits        commitTimes
	measuredCommit uint64           // the commit index at the last measureLag
	ticks          uint64           // the last tick that the core has received; 0 before its first step
	sending        map[Server]bool  // the followers to which a snapshot is being sent
	refused        map[Server]int64 // the size of the last snapshot that each follower failed to receive

	// Only the applier goroutine writes these fields. The state machine is always at or beyond the index in
	// g.applied.
	applied atomic.Uint64
	members atomic.Pointer[consensus.Configuration]

	receiving atomic.Pointer[reception] // the snapshot that is being received, or nil
	lowSpace  spaceWarning              // set while there is no space to receive a snapshot

	suspended  atomic.Bool            // set while the group neither sends nor receives
	hanging    atomic.Pointer[string] // the hanging write that the watchdog last found
	ledFlush   bool                   // the replica led while a flush hung; it is suspended until that flush ends
	flushes    flushWatch
	leadership atomic.Pointer[Leadership] // the latest leadership; the meta group has none

	failure atomic.Pointer[error]
	ctx     context.Context //nolint:containedctx // the group's life: ends when it stops or fails
	cancel  context.CancelCauseFunc
	// busy counts the goroutines that may use the group's log or files. No goroutine can be added after ctx
	// has ended (see group.enter). Once ctx has ended and the count is zero, the replica may be reopened.
	busy  sync.WaitGroup
	ended atomic.Bool // set once ctx has ended and busy is zero

	viewMu sync.Mutex
	latest view
}

// view is the status of the group's Raft core, as the node's event loop last published it.
type view struct {
	consensus.Status
	freshness freshness
	stale     chan struct{} // closed when the Role changes

	lag         time.Duration // see Status
	followerLag map[string]time.Duration
}

func (h *Host) newGroup(key raftlog.Key, m machine, logger *slog.Logger) *group {
	g := &group{
		host: h, self: h.server(key.Generation), key: key, timing: h.config.Timing, logger: logger, machine: m,
		committed: syncutil.NewQueue[applyTask](), sending: map[Server]bool{}, refused: map[Server]int64{},
		flushes: flushWatch{started: time.Now()}, latest: view{stale: make(chan struct{})},
	}
	g.members.Store(&consensus.Configuration{})
	g.ctx, g.cancel = context.WithCancelCause(context.Background())
	return g
}

// start checks that the group's Raft log is consistent with its state machine, and adds the group to the
// node's event loop. The given snapshot says how far the state machine has applied the log. Call start
// through syncutil.Isolate: if the log fails, the goroutine that called start is terminated.
func (g *group) start(at consensus.Snapshot, bootstrap []Server) error {
	if len(bootstrap) > 0 && g.log.Pristine() && at.Index == 0 {
		g.log.Write(consensus.Bootstrap(bootstrap))
	}
	stored, err := g.log.Load(at)
	if err != nil {
		return err
	}
	g.applied.Store(at.Index)
	g.members.Store(&at.Configuration)
	g.core = consensus.New(consensus.Config{
		Self: g.self, Stored: stored, Seed: rand.Uint64(), Eager: g.key.Shard == metaShard,
		Delivers: func(to Server) bool { return g.host.transport.Delivers(to, g.key.Shard) },
		LosesPackets: func(to Server) bool {
			losing := g.host.config.LosingLargePackets
			return losing != nil && slices.Contains(losing(), to.Node)
		},
	})
	g.show(g.core.Status(), time.Time{})
	g.do(func(*consensus.Core) { g.host.loop.groups[g.key.Shard] = g })
	g.spawn(g.runApplier)
	g.spawn(g.runTrimmer)
	context.AfterFunc(g.ctx, g.announceExit)
	return nil
}

// enter adds the calling goroutine to g.busy and returns true. If the group has stopped, it returns false.
func (g *group) enter() bool {
	g.viewMu.Lock()
	defer g.viewMu.Unlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.busy.Add(1)
	return true
}

// spawn runs a goroutine that stop waits for.
func (g *group) spawn(f func()) {
	if g.enter() {
		go func() {
			defer g.busy.Done()
			f()
		}()
	}
}

// do queues a call of f with the group's Raft core, to run in the node's event loop. If the group stops
// first, f is not called.
func (g *group) do(f func(*consensus.Core)) {
	l := g.host.loop
	l.post(g.ctx, func() { l.step(g, f) })
}

// fetch reads old entries for the Raft core in the background. If an entry of the meta group is missing, it fails
// the log that all groups share.
func (g *group) fetch(f consensus.Fetch) {
	g.spawn(func() {
		entries, readErr := g.log.Read(f.From, f.To, consensus.FetchBytes)
		g.do(func(c *consensus.Core) {
			err := c.Fetched(f, entries, readErr)
			if _, corrupt := raftlog.QuarantineReason(err); corrupt && g.key.Shard == metaShard {
				g.host.log.Fail(fmt.Errorf("meta group: %w: %w", raftlog.ErrCorrupt, err))
			}
			if err != nil {
				g.machine.fail(err)
			}
		})
	})
}

// request is a proposal or read that was passed to the Raft core. The core gets a pointer to the request as
// an opaque token, and returns that token with its answer. A group that stops leaves its requests unanswered.
type request struct {
	began   time.Time
	done    chan struct{}
	results []error // one for each record of an entry
	err     error
}

// answer completes a request, given the token that the Raft core has returned. It does nothing if the token
// is not a *request.
func answer(token any, results []error, err error) {
	if r, ok := token.(*request); ok {
		r.results, r.err = results, err
		close(r.done)
	}
}

func (g *group) ask(f func(*consensus.Core, *request)) *request {
	r := &request{began: time.Now(), done: make(chan struct{})}
	g.do(func(c *consensus.Core) { f(c, r) })
	return r
}

// submit proposes a log entry on behalf of the leader of the given Raft term. If entry is nil, it requests a
// linearizable read instead.
func (g *group) submit(term uint64, entry []byte) *request {
	return g.ask(func(c *consensus.Core, r *request) {
		g.host.loop.sync.expected--
		if entry == nil {
			c.Read(term, r)
		} else {
			c.Propose(term, entry, r)
		}
	})
}

func (g *group) await(ctx context.Context, r *request) error {
	select {
	case <-r.done:
		return r.err
	case <-g.ctx.Done():
		return context.Cause(g.ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (g *group) show(s consensus.Status, now time.Time) {
	g.viewMu.Lock()
	defer g.viewMu.Unlock()
	if s.Contacts != g.latest.Contacts && s.Announced > 0 {
		g.latest.freshness.hear(commitMark{s.Announced, now}, g.applied.Load())
	}
	if s.Role != g.latest.Role {
		close(g.latest.stale)
		g.latest.stale = make(chan struct{})
	}
	g.latest.Status = s
}

// view returns the latest published status of the group's Raft core. After the group has stopped, that status
// names no leader.
func (g *group) view() view {
	g.viewMu.Lock()
	defer g.viewMu.Unlock()
	v := g.latest
	if g.ctx.Err() != nil {
		v.Role = consensus.Role{Term: v.Term}
	}
	return v
}

// awaitRole waits until the function "wanted" returns true for the replica's role. It returns false if the
// context or the group ends first.
func (g *group) awaitRole(ctx context.Context, wanted func(consensus.Role) bool) (role consensus.Role, ok bool) {
	for ctx.Err() == nil && g.ctx.Err() == nil {
		v := g.view()
		if wanted(v.Role) {
			return v.Role, true
		}
		select {
		case <-v.stale:
		case <-ctx.Done():
		case <-g.ctx.Done():
		}
	}
	return role, false
}

// watchLeader calls the given function with this replica's current Raft role, and again whenever the leader
// or the term changes.
func (g *group) watchLeader(tell func(consensus.Role)) {
	for last, ok := g.view().Role, true; ok; {
		tell(last)
		last, ok = g.awaitRole(g.ctx, func(r consensus.Role) bool { return r.Leader != last.Leader || r.Term != last.Term })
	}
	if g.failure.Load() != nil {
		tell(g.view().Role)
	}
}

// NoLeader is the reason why a healthy voter is not ready while it knows no leader.
const NoLeader = "no leader is known"

// caughtUp reports whether the replica has caught up with its leader, and if not, why.
func (g *group) caughtUp() (ok bool, reason string) {
	v, applied := g.view(), g.applied.Load()
	switch on := g.receiving.Load(); {
	case v.Leader.Node == "":
		return false, NoLeader
	case on != nil && !v.Leads:
		return false, fmt.Sprintf("receiving a snapshot: %d of %d bytes", on.got.Load(), on.size)
	case !g.members.Load().Has(g.self):
		return false, "not in the group's configuration"
	case v.Goal == 0:
		return false, "the leader has committed nothing in its term yet"
	case applied < v.Goal:
		return false, fmt.Sprintf("catching up: applied %d of %d", applied, v.Goal)
	}
	return true, ""
}

// announceExit tells the other members that this replica has stopped taking part in the group. If it was the
// leader, they can then elect another at once. Without the message they would wait for an election timeout,
// because the connections to this node stay open.
func (g *group) announceExit() {
	var messages []transport.Envelope
	for _, to := range g.members.Load().Without(g.self).All() {
		messages = append(messages, transport.Envelope{Shard: g.key.Shard, Epoch: g.key.Epoch, From: g.self, To: to})
	}
	g.host.transport.Send(messages)
}

// fail marks the group as failed and stops it. It records only the first error, and does not block.
func (g *group) fail(err error) {
	if g.failure.CompareAndSwap(nil, &err) {
		g.logger.Error("replica failed", slog.Any("error", err))
	}
	g.cancel(errFailed)
}

// stop ends the group and waits, for a limited time, until nothing uses its data.
func (g *group) stop() error {
	g.viewMu.Lock() // see enter
	g.cancel(errStopped)
	g.viewMu.Unlock()
	limit := stopLimit
	if g.failure.Load() != nil {
		limit = closeLimit
	}
	return wrap(fmt.Sprintf("stop replica of shard %d", g.key.Shard), syncutil.Within(limit, func() error {
		g.busy.Wait()
		g.ended.Store(true)
		return nil
	}))
}
