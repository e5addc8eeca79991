package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"time"

	"writ/internal/fault"
	"writ/persistence/consensus"
)

// inboxEvents bounds what waits for the loop, and what one turn takes.
const inboxEvents = 1024

// loop steps the cores of all groups of a node. Only its goroutine touches a core. It
// hands work on through queues, so it waits for no write, peer or state machine; but it
// does read entries that are no longer in memory.
type loop struct {
	host   *Host
	inbox  chan func()
	writes *queue[groupWrite]
	rounds rounds

	// Of the loop's goroutine.
	groups  map[uint32]*group
	touched []*group // in this turn: those with group.touched set
	ticks   uint64
	// restless are the groups that need every tick. The others get several at once, so that an idle
	// node does not pull hundreds of cores through the CPU's caches at each tick.
	restless map[*group]struct{}
}

// groupWrite is a write on its way to the shared log.
type groupWrite struct {
	group *group
	consensus.Write
}

// post has the loop call f, unless the context ends first.
func (l *loop) post(ctx context.Context, f func()) {
	select {
	case l.inbox <- f:
	case <-ctx.Done():
	}
}

// run takes turns until the host closes. Ticks that a starved process misses are not made
// up for: it would blame its leaders for its own absence.
func (l *loop) run() {
	ticker := time.NewTicker(l.host.config.Timing.ElectionTimeout / consensus.SilenceTicks)
	defer ticker.Stop()
	l.ticks, l.restless = 1, map[*group]struct{}{}
	for {
		select {
		case f := <-l.inbox:
			f()
		case <-ticker.C:
			l.tick()
		case <-l.host.ctx.Done():
			return
		}
		if l.rounds.busy() {
			runtime.Gosched() // the other shards of the round are about to propose
		}
		for range len(l.inbox) {
			(<-l.inbox)()
		}
		l.finishTurn()
	}
}

func (l *loop) tick() {
	onlyTicks := func(*consensus.Core) {}
	l.ticks++
	if l.ticks%consensus.QuiescentTicks == 0 {
		l.stepAll(onlyTicks)
	}
	for g := range l.restless {
		l.step(g, onlyTicks)
		if g.ctx.Err() != nil {
			delete(l.restless, g)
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

// step gives a group's core the ticks that it has missed, and tells it something. A core that panics fails its replica alone.
func (l *loop) step(g *group, f func(*consensus.Core)) {
	if g.ctx.Err() != nil {
		return
	}
	if !g.touched {
		g.touched, l.touched = true, append(l.touched, g)
	}
	err := guarded(func() error {
		for g.ticks = cmp.Or(g.ticks, l.ticks); g.ticks < l.ticks; {
			g.ticks++
			g.core.Tick(g.ticks)
		}
		f(g.core)
		return nil
	})
	if errors.Is(err, consensus.ErrForgotten) { // nobody knows what else the shared log has lost
		l.host.log.fail(fmt.Errorf("%w: shard %d: %w", errDamaged, g.key.shard, errors.Unwrap(err)))
	}
	if err != nil {
		g.machine.fail(err)
	}
}

// receive takes messages from another node. The core refuses one for another generation.
func (l *loop) receive(messages []envelope) {
	for _, m := range messages {
		if g := l.groups[m.shard]; g != nil && g.key.epoch == m.epoch && !g.suspended.Load() {
			l.step(g, func(c *consensus.Core) { c.Receive(m.Message) })
		}
	}
}

// finishTurn hands on what the cores ask for.
func (l *loop) finishTurn() {
	var messages []envelope
	var writes []groupWrite
	now := time.Now()
	for _, g := range l.touched {
		g.touched = false
		if g.ctx.Err() != nil {
			continue
		}
		if g.core.Quiescent() {
			delete(l.restless, g)
		} else {
			l.restless[g] = struct{}{}
		}
		out := g.core.Output()
		g.show(g.core.Status(), now)
		for _, m := range out.Send {
			if !g.suspended.Load() {
				messages = append(messages, envelope{g.key.shard, g.key.epoch, m})
			}
		}
		for _, w := range out.Writes {
			writes = append(writes, groupWrite{g, w})
		}
		if install, _ := out.Install.(*received); install != nil || len(out.Apply) > 0 {
			g.committed.put(applyTask{out.Apply, install})
		}
		for _, b := range out.Behind {
			g.beginSending(b.Follower, b.Term)
		}
		for _, a := range out.Answers {
			answer(a.Token, nil, a.Err)
		}
	}
	clear(l.touched)
	l.touched = l.touched[:0]
	l.host.links.send(messages)
	l.writes.put(writes...)
}

// runWriter writes for all groups. What arrives during one sync goes into the next. It
// ends with the host, or with the log.
func (l *loop) runWriter() {
	for writes := range l.writes.batches(l.host.ctx) {
		l.write(writes)
		if slices.ContainsFunc(writes, func(w groupWrite) bool {
			return w.group.key.shard != metaShard && len(w.Entries) > 0 && w.Entries[0].Kind == consensus.KindCommand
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

// write makes one synced batch. The writes of a stopped group are lost, as in a crash: its
// log may belong to a successor by now, and its core hears of nothing any more.
func (l *loop) write(writes []groupWrite) {
	b := l.host.log.db.NewBatch()
	for _, w := range writes {
		if b.Len() > logMemTableBytes/4 { // else the watchdog could take much work for a disk that hangs
			l.host.log.commit(b)
			b = l.host.log.db.NewBatch()
		}
		if w.group.enter() {
			defer w.group.busy.Done()
			w.group.log.stage(b, w.Write)
		}
	}
	l.host.rollbackDetector.commit(b, writes)
}

// queue carries work to one goroutine and never blocks the sender. Its users bound it.
type queue[T any] struct {
	wake  chan struct{}
	mu    sync.Mutex
	items []T
}

func newQueue[T any]() *queue[T] { return &queue[T]{wake: make(chan struct{}, 1)} }

func (q *queue[T]) put(items ...T) {
	if len(items) > 0 {
		q.mu.Lock()
		q.items = append(q.items, items...)
		q.mu.Unlock()
		signal(q.wake)
	}
}

// batches yields all that waits, again and again until the context ends.
func (q *queue[T]) batches(ctx context.Context) func(yield func([]T) bool) {
	return func(yield func([]T) bool) {
		for ctx.Err() == nil {
			q.mu.Lock()
			items := q.items
			q.items = nil
			q.mu.Unlock()
			if len(items) > 0 && !yield(items) {
				return
			}
			select {
			case <-q.wake:
			case <-ctx.Done():
			}
		}
	}
}

// signal leaves a sign in a channel of capacity 1.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
