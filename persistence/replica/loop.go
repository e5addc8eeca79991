package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"time"

	"writ/base/fault"
	"writ/base/syncutil"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
)

// inboxEvents limits the events that can wait for the event loop, and therefore how many it handles in one
// iteration.
const inboxEvents = 1024

// loop is the event loop that drives all Raft groups of a node. Only its goroutine uses a group's
// consensus.Core. The loop passes work on through queues, so it never waits for the disk, a peer or a state
// machine.
type loop struct {
	host   *Host
	inbox  chan func()
	writes *syncutil.Queue[groupWrite]
	rounds rounds
	syncs  meanTime // of the writes to the log
	delays meanTime // how late the loop is for its ticks

	// Only the loop's goroutine uses these fields.
	groups   map[uint32]*group
	touched  []*group // the groups whose Raft cores were called in this iteration of the loop
	ticks    uint64
	patience patience
	// active holds the groups that need every tick. Idle groups get several ticks at once instead, so that an
	// idle node does not load the state of hundreds of groups into the CPU's caches at each tick.
	active   map[*group]struct{}
	deferral deferral
	sync     sharedSync
}

// groupWrite is a write on its way to the shared log.
type groupWrite struct {
	group *group
	consensus.Write
}

// post makes the loop call f, unless the context ends first.
func (l *loop) post(ctx context.Context, f func()) {
	select {
	case l.inbox <- f:
	case <-ctx.Done():
	}
}

// run is the event loop, and ends when the host closes. Each iteration handles all waiting events, and then
// passes on the output of the Raft cores. If the process was starved of CPU and has missed clock ticks, run
// skips those ticks. Delivering them all at once would make followers conclude that their leaders had been
// silent during the stall.
func (l *loop) run() {
	ticker := time.NewTicker(l.host.config.Timing.ElectionTimeout / consensus.SilenceTicks)
	defer ticker.Stop()
	l.ticks, l.active, l.deferral = 1, map[*group]struct{}{}, newDeferral()
	defer l.deferral.timer.Stop()
	l.sync = newSharedSync()
	defer l.sync.timer.Stop()
	for {
		select {
		case f := <-l.inbox:
			f()
		case due := <-ticker.C:
			late := time.Since(due)
			l.delays.add(late)
			l.patience.observe(late, l.host.config.Timing)
			l.tick()
		case <-l.deferral.timer.C:
		case <-l.sync.timer.C:
			l.sync.due = true
		case <-l.host.ctx.Done():
			return
		}
		if l.rounds.busy() {
			runtime.Gosched() // yield, so that other shards can add their proposals to this iteration and share its sync
		}
		for range len(l.inbox) {
			(<-l.inbox)()
		}
		l.sync.gather(&l.rounds, l.inbox)
		tasks := l.host.config.Tasks
		if l.rounds.congested() {
			tasks.NoteCongestion()
		}
		l.deferral.congested = tasks.Congested()
		l.finishTurn()
	}
}

func (l *loop) tick() {
	onlyTicks := func(*consensus.Core) {}
	l.ticks = l.patience.next(l.ticks, &l.host.config)
	if l.ticks%consensus.QuiescentTicks == 0 {
		l.stepAll(onlyTicks)
		now := time.Now()
		for _, g := range l.groups {
			g.measureLag(now)
		}
		l.host.snapshotPace.adjust(now)
	}
	for g := range l.active {
		l.step(g, onlyTicks)
		if g.ctx.Err() != nil {
			delete(l.active, g)
		}
	}
}

func (l *loop) stepAll(f func(*consensus.Core)) {
	for shard, g := range l.groups {
		l.step(g, f)
		if g.ctx.Err() != nil {
			delete(l.groups, shard)
		}
	}
}

// step gives a group's Raft core the clock ticks that it has missed, and then calls f with the core. If the
// core panics, step fails that group's replica instead of crashing the process.
func (l *loop) step(g *group, f func(*consensus.Core)) {
	if g.ctx.Err() != nil {
		return
	}
	if !g.touched {
		g.touched, l.touched = true, append(l.touched, g)
	}
	err := syncutil.Recover(func() error {
		for g.ticks = cmp.Or(g.ticks, l.ticks); g.ticks < l.ticks; {
			g.ticks++
			if !l.patience.skips(g.ticks, g.core) {
				g.core.Tick(g.ticks)
			}
		}
		f(g.core)
		return nil
	})
	if errors.Is(err, consensus.ErrForgotten) { // this group has lost log entries; others may have too, so fail the log that they share
		l.host.log.Fail(fmt.Errorf("%w: shard %d: %w", raftlog.ErrCorrupt, g.key.Shard, errors.Unwrap(err)))
	}
	if err != nil {
		g.machine.fail(err)
	}
}

// receive passes messages from another node to their groups. A Raft core ignores a message that is addressed
// to a different replica generation.
func (l *loop) receive(messages []transport.Envelope) {
	for _, m := range messages {
		if g := l.groups[m.Shard]; g != nil && g.key.Epoch == m.Epoch && !g.suspended.Load() {
			l.deferral.received(m.Shard, m.Message)
			l.sync.received(m.Message)
			l.step(g, func(c *consensus.Core) { c.Receive(m.Message) })
		}
	}
}

// finishTurn ends an iteration of the event loop. It collects the output of each Raft group that was active
// in this iteration, and passes it on to be sent, written to the log, or applied.
func (l *loop) finishTurn() {
	var writes []groupWrite
	now := time.Now()
	for _, g := range l.touched {
		g.touched = false
		if g.ctx.Err() != nil {
			continue
		}
		if g.core.Quiescent() {
			delete(l.active, g)
		} else {
			l.active[g] = struct{}{}
		}
		out := g.core.Output()
		g.show(g.core.Status(), now)
		for _, m := range out.Send {
			l.deferral.send(g, m, now)
		}
		for _, w := range out.Writes {
			writes = append(writes, groupWrite{g, w})
		}
		install, _ := out.Install.(*received)
		l.deferral.apply(g, applyTask{out.Apply, install})
		for _, f := range out.Fetch {
			g.fetch(f)
		}
		for _, b := range out.Behind {
			g.beginSending(b.Follower, b.Term)
		}
		for _, a := range out.Answers {
			answer(a.Token, nil, a.Err)
		}
		if out.Diverged != 0 {
			g.diverge(out.Diverged)
		}
		if out.Unreached != nil {
			go l.giveWay(g.key.Shard, out.Unreached)
		}
	}
	clear(l.touched)
	l.touched = l.touched[:0]
	l.deferral.finishTurn(now, l.host.transport.Send)
	l.writes.Put(l.sync.finishTurn(writes)...)
}

// runWriter writes the log for all groups. Writes that arrive during one sync are combined into the next. It
// ends when the host closes or the log fails.
func (l *loop) runWriter() {
	for writes := range l.writes.Batches(l.host.ctx) {
		began := time.Now()
		l.write(writes)
		took := time.Since(began)
		l.syncs.add(took)
		l.host.config.SyncTook(took)
		if slices.ContainsFunc(writes, func(w groupWrite) bool {
			return w.group.key.Shard != metaShard && len(w.Entries) > 0 && w.Entries[0].Kind == consensus.KindCommand
		}) {
			_ = fault.Point(fault.AfterAppend)
		}
		l.post(l.host.ctx, func() {
			for _, w := range writes {
				l.step(w.group, (*consensus.Core).Written)
			}
		})
	}
}

// write appends the groups' writes to the Raft log in one synced batch. It drops the writes of a stopped
// group, as a crash would, because the replica may have been reopened and be using that group's log again.
func (l *loop) write(writes []groupWrite) {
	b := l.host.log.NewBatch()
	for _, w := range writes {
		if b.Full() {
			b.Commit()
			b = l.host.log.NewBatch()
		}
		if w.group.enter() {
			defer w.group.busy.Done()
			b.Add(w.group.log, w.Write)
		}
	}
	l.host.rollbackDetector.commit(b, writes)
}

// giveWay reports that the leader of a shard has given way, and makes the leaders that depend on the same links follow.
// Each would otherwise keep its next commands waiting for as long.
func (l *loop) giveWay(shard uint32, unreached []Server) {
	group := fmt.Sprint("shard ", shard)
	if shard == metaShard {
		group = "the meta group"
	}
	finding := fmt.Sprintf("it could not commit in %s, because its entries did not reach %s", group, strings.Join(nodesOf(unreached), ", "))
	l.host.logger.Warn("this node lets the others elect new leaders", slog.String("reason", finding))
	if tell := l.host.config.GaveWay; tell != nil {
		tell(finding)
	}
	l.post(l.host.ctx, func() { l.stepAll(func(c *consensus.Core) { c.GiveWay(unreached) }) })
}

func nodesOf(servers []Server) (nodes []string) {
	for _, s := range servers {
		nodes = append(nodes, s.Node)
	}
	return nodes
}
