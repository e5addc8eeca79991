package sim_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/base/format"
	"writ/persistence"
	"writ/persistence/consensus"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// beat is the time between two ticks.
const beat = 25 * time.Millisecond

// peer is one replica of a shard: the real core and the real store, with a modelled disk
// and network. All of its state belongs to one goroutine, which takes what comes through
// the inbox. A crash ends the peer; its disk remains.
type peer struct {
	ticks  uint64
	disk   *disk
	world  *world
	node   *node
	shard  uint32
	store  *persistence.Store
	inbox  chan func()
	closed chan struct{} // the process's
	over   chan struct{}
	dice   *rand.Rand

	core       *consensus.Core
	leads      uint64   // in this term; 0: it does not
	waiting    []func() // one for each unsynced change of the disk
	committed  []consensus.Committed
	lagging    bool
	arrival    [nodes]time.Time // of the last message to each
	leadership *leadership
	halves     halves
}

// reply is the token of a request.
type reply func([]error, error)

// shardFile is the token of a snapshot.
type shardFile struct {
	index   uint64
	content []byte
}

func server(node int, generation uint64) sharding.Server {
	return sharding.Server{Node: string(rune('0' + node)), Incarnation: "disk", Generation: generation}
}

func nodeOf(s sharding.Server) int { return int(s.Node[0] - '0') }

func newPeer(n *node, shard uint32, d *disk, store *persistence.Store, closed chan struct{}) *peer {
	w := n.world
	return &peer{
		disk: d, world: w, node: n, shard: shard, store: store, closed: closed,
		inbox: make(chan func(), 4096), over: make(chan struct{}),
		dice: w.dice("peer %d %d %d", n.number, shard, n.starts),
	}
}

func (p *peer) ledger() *ledger { return p.world.ledgers[tree.At(0, p.store.Range().First)] }

func (p *peer) self() sharding.Server { return server(p.node.number, p.disk.generation) }

func (p *peer) snapshotOf(meta *recordv1.ShardMeta) consensus.Snapshot {
	c, err := consensus.DecodeConfiguration(meta.GetConfigurationIndex(), meta.GetConfiguration())
	if err != nil {
		p.fail("%v", err)
	}
	return consensus.Snapshot{Index: meta.GetIndex(), Term: meta.GetTerm(), Configuration: c}
}

// open starts the core from log and shard file. It is false for a replica that must not
// serve.
func (p *peer) open() (healthy bool) {
	log, at := p.disk.current, p.snapshotOf(p.store.Meta())
	stored := &consensus.Stored{Vote: log.vote, Snapshot: at, Installed: slices.Contains(log.installed[:], at.Index)}
	var odd error
	for _, e := range log.entries {
		odd = cmp.Or(odd, stored.Add(e))
	}
	discard, err := stored.Check()
	if err = cmp.Or(odd, err); err != nil {
		p.fail("%v", err)
		return false
	}
	if discard {
		p.disk.change(func(s *logState) { s.entries = nil })
		p.disk.sync(1)
	}
	p.core = consensus.New(consensus.Config{Self: p.self(), Stored: stored, Seed: p.dice.Uint64()})
	return true
}

func (p *peer) fail(format string, args ...any) {
	p.world.fail("n%d, shard %d: %s", p.node.number, p.shard, fmt.Sprintf(format, args...))
}

// run is the peer's goroutine.
func (p *peer) run() {
	defer close(p.over)
	defer func() {
		if cause := recover(); cause != nil {
			p.fail("%v", cause)
			p.node.broken.Store(true)
		}
	}()
	p.after(p.chance(beat), p.tick)
	for {
		select {
		case f := <-p.inbox:
			if !isClosed(p.closed) {
				f()
				p.drive()
			}
		case <-p.closed:
			return
		}
	}
}

// do hands something to the peer's goroutine. A peer that has ended forgets it.
func (p *peer) do(f func()) {
	select {
	case p.inbox <- f:
	case <-p.over:
	case <-p.closed:
	}
}

func (p *peer) after(d time.Duration, f func()) { time.AfterFunc(d, func() { p.do(f) }) }

// chance is a time below most.
func (p *peer) chance(most time.Duration) time.Duration {
	return time.Duration(p.dice.Int64N(int64(most)))
}

// drive carries out what the core asks for.
func (p *peer) drive() {
	out := p.core.Output()
	p.observe(p.core.Status().Role)
	for _, m := range out.Send {
		wire := m.Encode(nil)
		p.send(nodeOf(m.To), func(q *peer) {
			got := consensus.Message{From: m.From, To: m.To}
			if err := got.Decode(wire); err != nil {
				q.fail("%v", err)
			}
			q.core.Receive(got)
		})
	}
	for _, w := range out.Writes {
		if log := p.disk.current.entries; len(w.Entries) > 0 && len(log) > 0 {
			p.world.tell("uncommitted entries overwritten", int(log[len(log)-1].Index+1-w.Entries[0].Index))
		}
		p.durably(func(s *logState) { s.write(w) }, p.core.Written)
	}
	for _, f := range out.Fetch {
		entries := p.disk.read(f.From, f.To)
		p.after(p.chance(time.Millisecond), func() {
			if err := p.core.Fetched(f, entries, nil); err != nil {
				p.fail("%v", err)
			}
		})
	}
	p.committed = append(p.committed, out.Apply...)
	p.lag()
	if file, ok := out.Install.(shardFile); ok {
		p.install(file)
	}
	for _, b := range out.Behind {
		p.sendFile(b.Follower, b.Term)
	}
	for _, a := range out.Answers {
		switch done, _ := a.Token.(reply); {
		case done == nil:
		case a.Err == nil:
			done(nil, nil)
		case errors.Is(a.Err, consensus.ErrBusy):
			done(nil, errBusy)
		case errors.Is(a.Err, consensus.ErrNotLeader):
			done(nil, entity.Errorf(entity.NotExecuted, "%v", a.Err))
		default:
			p.world.count("unknown outcomes")
			done(nil, entity.Errorf(entity.OutcomeUnknown, "%v", a.Err))
		}
	}
}

// durably changes the log and goes on when that is synced. One sync serves all who have
// waited for it to begin.
func (p *peer) durably(change func(*logState), then func()) {
	p.disk.change(change)
	p.waiting = append(p.waiting, then)
	if len(p.waiting) == 1 {
		p.sync()
	}
}

func (p *peer) sync() {
	done, delay := p.waiting, 100*time.Microsecond+p.chance(time.Millisecond)
	if p.world.slow || p.dice.IntN(30) == 0 && !p.world.settings.calm {
		delay += p.chance(30 * time.Millisecond)
	}
	held, _ := p.world.network.slowness(p.node.number, p.node.number)
	p.after(delay+held, func() {
		p.disk.sync(len(done))
		p.waiting = p.waiting[len(done):]
		if len(p.waiting) > 0 {
			p.sync()
		}
		for _, then := range done {
			then()
		}
	})
}

// send carries a message to another replica of the shard: late, lost or twice.
func (p *peer) send(to int, f func(*peer)) {
	w := p.world
	lost, twice := w.lucky(p.dice, 40), w.lucky(p.dice, 20)
	delay, second := 100*time.Microsecond+p.chance(2*time.Millisecond), p.chance(300*time.Millisecond)
	if w.lucky(p.dice, 30) {
		delay += p.chance(100 * time.Millisecond)
	}
	if w.settings.calm { // as over one connection
		_, held := w.network.slowness(p.node.number, to)
		delay = max(delay+held, time.Until(p.arrival[to])+time.Microsecond)
		p.arrival[to] = time.Now().Add(delay)
	}
	if lost || w.silent(p.shard) {
		return
	}
	arrive := func() {
		if !w.reach(p.node.number, to) || !w.passes(p.node.number, to, nodev1.Link_RAFT) {
			return
		}
		if q := w.nodes[to].peer(p.shard); q != nil {
			q.do(func() { f(q) })
		}
	}
	time.AfterFunc(delay, arrive)
	if twice {
		time.AfterFunc(second, arrive)
	}
}

func (p *peer) tick() {
	next := beat + p.chance(beat/8)
	if p.world.settings.calm {
		next *= 3 // such worlds last for minutes
	}
	p.after(next, p.tick)
	p.ticks++
	p.core.Tick(p.ticks)
	if p.dice.IntN(6) == 0 {
		p.trim()
	}
	if p.leads != 0 {
		p.reconcile()
	}
	p.prepare()
}

// observe begins and ends leaderships. What gives them out hears of a change a little later.
func (p *peer) observe(role consensus.Role) {
	notice := func(most time.Duration) time.Duration {
		if p.dice.IntN(2) == 0 {
			most = 10 * time.Millisecond
		}
		return p.chance(most)
	}
	if p.leads != 0 && (!role.Leads || role.Term != p.leads) {
		p.leads = 0
		p.world.note("n%d leads shard %d no more", p.node.number, p.shard)
		if l := p.leadership; l != nil {
			p.after(notice(400*time.Millisecond), func() { l.end(entity.Errorf(entity.NotExecuted, "the leadership is lost")) })
		}
	}
	if p.leads == 0 && role.Leads {
		p.leads = role.Term
		p.world.note("n%d leads shard %d in term %d", p.node.number, p.shard, role.Term)
		p.world.count("elections")
		p.after(notice(200*time.Millisecond), func() { p.begin(role.Term) })
	}
}

// begin gives out a leadership for the term, after the one before has answered
// everything: the rules of leadership in persistence/replica.
func (p *peer) begin(term uint64) {
	if p.leads != term || p.store.Seal() != nil {
		return
	}
	if old := p.leadership; old != nil {
		old.end(entity.Errorf(entity.NotExecuted, "a later term has begun"))
		p.world.wg.Go(func() {
			<-old.over
			p.do(func() {
				if p.leadership == old {
					p.leadership = nil
				}
				p.begin(term)
			})
		})
		return
	}
	index, hash := p.store.StateHash()
	start := &recordv1.Record{Epoch: 1, Body: &recordv1.Record_TermStart{TermStart: &recordv1.TermStart{
		Node: fmt.Sprint("n", p.node.number), HashIndex: index, Hash: hash,
	}}}
	p.propose(term, encode(p.store.Meta().GetLogTime(), start), func(_ []error, err error) {
		switch {
		case p.leads != term, p.store.Seal() != nil:
		case err == nil:
			p.grant(term)
		default:
			p.after(beat, func() { p.begin(term) })
		}
	})
}

func (p *peer) grant(term uint64) {
	w := p.world
	p.leadership = newLeadership(p, term)
	w.note("n%d has the leadership of shard %d, term %d", p.node.number, p.shard, term)
	w.setHint(p.shard, p.node.number)
	w.wg.Go(p.leadership.run)
	w.wg.Go(p.leadership.settle)
	p.node.rt.Lead(p.shard, p.leadership)
	for _, other := range w.nodes {
		if rt, _ := other.process(); rt != nil {
			rt.RoutesChanged()
		}
	}
}

// propose proposes an entry, or without one reads. done is called once, from the peer's
// goroutine.
func (p *peer) propose(term uint64, data []byte, done reply) {
	switch {
	case p.world.lucky(p.dice, 12):
		p.world.count("proposals refused")
		done(nil, errBusy)
	case data == nil:
		p.core.Read(term, done)
	default:
		p.core.Propose(term, data, done)
	}
}

// sendFile sends a copy of the shard file, as of its last flush.
func (p *peer) sendFile(to sharding.Server, term uint64) {
	path, meta, err := p.store.CopyFile(context.Background(), p.world.dir, nil)
	if err != nil {
		p.fail("copy: %v", err)
		return
	}
	content, err := os.ReadFile(path)
	if err != nil || os.Remove(path) != nil {
		p.fail("read copy: %v", err)
		return
	}
	from, at := p.self(), p.snapshotOf(meta)
	p.send(nodeOf(to), func(q *peer) {
		if q.self() == to {
			q.core.Offer(from, term, at, shardFile{at.Index, content})
		}
	})
	p.after(beat+p.chance(4*beat), func() { p.core.SnapshotSent(to) })
}

// lag applies what is committed, on a follower some time later.
func (p *peer) lag() {
	if p.lagging || len(p.committed) == 0 {
		return
	}
	p.lagging = true
	delay := time.Microsecond + p.chance(30*time.Millisecond)
	if p.leads != 0 {
		delay /= 1000
	}
	p.after(delay, func() {
		p.lagging = false
		p.apply()
	})
}

// apply applies what is committed, and then tells who waits for it: who is told of
// one entry would else see the next one or not, as Go pleases.
func (p *peer) apply() {
	var tell []func()
	for _, e := range p.committed {
		switch e.Kind {
		case consensus.KindEmpty:
		case consensus.KindConfiguration:
			p.store.SetConfiguration(e.Index, e.Data)
			p.world.configured(p.shard, p.snapshotOf(p.store.Meta()).Configuration)
		case consensus.KindCommand:
			results, err := p.store.Apply(e.Index, e.Term, e.Data)
			if err != nil {
				panic(err)
			}
			p.ledger().applied(p, e.Entry, results)
			if done, ok := e.Token.(reply); ok {
				tell = append(tell, func() { done(results, nil) })
			}
		}
		p.core.Applied(e.Index)
	}
	p.committed = nil
	p.sealed()
	for _, f := range tell {
		f()
	}
}

// install swaps a file that the leader has sent in for the own one.
func (p *peer) install(file shardFile) {
	before, _ := p.store.FlushedIndex()
	p.durably(func(s *logState) { s.installed = [2]uint64{file.index, before} }, func() {
		p.apply()
		path := p.node.path(int(p.shard)) + ".received"
		p.node.replacing(p.shard)
		if err := cmp.Or(os.WriteFile(path, file.content, 0o600), p.store.Replace(path)); err != nil {
			if !isClosed(p.closed) {
				p.fail("replace: %v", err)
			}
			return
		}
		p.ledger().restored(p, file.index)
		p.halves.prepared = nil
		p.sealed()
		p.world.count("snapshots installed")
		p.world.note("n%d has the file of shard %d at %d", p.node.number, p.shard, file.index)
		p.durably(func(s *logState) { s.entries = nil }, p.core.Written)
	})
}

// trim cuts the log behind what the shard file stands for.
func (p *peer) trim() {
	applied := p.core.Status().Applied
	floor, _ := p.store.FlushedIndex()
	p.core.Trim(min(floor, applied-min(applied, p.dice.Uint64N(8))))
}

func encode(logTime int64, records ...*recordv1.Record) []byte {
	data, err := proto.Marshal(&recordv1.Entry{Format: format.Max, LogTime: logTime, Records: records})
	if err != nil {
		panic(err)
	}
	return data
}

func sum(parts ...[]byte) uint64 {
	h := fnv.New64a()
	_, _ = h.Write(bytes.Join(parts, []byte{0})) // never fails
	return h.Sum64()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
