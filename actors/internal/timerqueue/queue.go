package timerqueue

import (
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/actorsystem"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/base/model"
	"writ/base/record"
	"writ/base/task"
	recordv1 "writ/proto/writ/record/v1"
)

// EarliestFiring returns the earliest time at which the leader of the given term may fire a timer. If the
// timer was set in another term, the result is later by the given skew, because the two leaders' clocks may
// differ.
func EarliestFiring(timer *recordv1.Timer, term uint64, skew time.Duration) int64 {
	if timer.GetTerm() == term {
		return timer.GetNext()
	}
	return model.AddNanos(timer.GetNext(), skew)
}

const (
	// firingBytes is the approximate heap size of a timer that has been passed to its entity, with that
	// entity's activation. The activation reserves the memory for the state and the message.
	firingBytes = 4 << 10
	// A shard's firing timers may take 1/firingShare of Shard.Memory, but at most maxFiringBytes. Reading further
	// ahead would not fire them sooner, and would only put them in front of clients' commands.
	firingShare    = 4
	maxFiringBytes = 1 << 20
	// retryTimer is the delay before the queue tries again to fire a timer or to read the due timers.
	retryTimer = time.Second
	// slowTimers is how long a pass over the due timers may be stalled because too many timers are still
	// firing. The pass then stops waiting for the entity with the most firing timers (see relieve).
	slowTimers = time.Second
)

// Queue finds the due timers of one shard during one term. Its methods must be called by the shard actor.
//
// The queue learns the next due time from the store at the start of the term, and from commits afterwards. It
// reads the store only when a timer is due, so a shard without timers costs nothing. When one is due, the
// queue makes a pass over all due timers, earliest first. The pass skips those that are still firing, and
// checks them again when they have finished. If it falls behind, other passes overtake it (see overtake.go).
type Queue struct {
	Shard
	cfg    *config.Config
	system *actorsystem.System
	stop   context.CancelFunc
	began  time.Time
	// yield pauses a goroutine for a step of a backlog, until the queue stops.
	yield func(name string, step task.Result) error

	next    int64 // wall-clock time of the next pass in Unix nanoseconds, or 0 if none is planned
	lastNow int64 // the previous reading of the clock
	wake    *time.Timer
	again   bool // set if another main pass must follow this one
	polling bool // set while a pollDue is planned

	// main fires all timers that hold work, and finished those that do not (see legacy.go). The rest are nil unless the
	// main pass is long.
	main, finished, urgent, others, retry *pass
	// leftBehind is set if the pass "retry" has something to do.
	leftBehind   bool
	crowd        crowd
	crowdChanged bool // since the pass "others" was created
	// sawFinished is set if the pass "finished" has something to do.
	sawFinished bool

	firing map[timerID]firing
	// fires describes the firing timers of each entity.
	fires map[model.Ref]line
	// uncompared holds the declared schedules that the queue has not yet compared with their stored timers in
	// this leader's term.
	uncompared map[timerID]struct{}
	// kinds is the snapshot of the kind registry that was used to fill Queue.uncompared with schedules.
	kinds *model.Snapshot
}

// firing describes a timer that has been passed to its entity.
type firing struct {
	by   *pass
	set  uint64
	left *atomic.Bool // see Firing
	// met is set if a pass has skipped the timer because it was firing. When it finishes, another pass is needed,
	// because the timer may have been moved or set again meanwhile.
	met bool
}

// line describes the firing timers of one entity.
type line struct {
	count int
	// slow is set if they take so long that they no longer count against the queue's memory (see relieve).
	slow bool
	// inLine counts those that wait in line, and lastLeft is the flag "left" of the latest of them.
	inLine   int
	lastLeft *atomic.Bool
}

// timerID names a timer.
type timerID struct {
	ref  model.Ref
	name string
}

type dueTimer struct {
	timerID
	timer *recordv1.Timer // without its message
	bytes int64           // the size of that message
}

// Shard describes the shard and the term that a queue works for.
type Shard struct {
	Number     uint32
	Store      Store
	Leadership config.Leadership
	// Actor is the shard actor. It must pass every Message that it receives to Queue.Receive.
	Actor *actor.PID
	// Refusals receives the reasons why due timers could not be fired.
	Refusals *Refusals
	// Memory returns the shard's share of the node's memory for work in progress.
	Memory func() int64
}

// Store is the part of a shard's store that the queue reads.
type Store interface {
	// DueTimers returns up to limit timers after a position that are due by the given time, earliest first. If no further
	// one is due, it also returns the time of the next, or 0.
	DueTimers(after record.Position, until int64, limit int) (due []record.DueTimer, next int64, err error)
	Timer(ref model.Ref, name string) (*recordv1.Timer, error)
	TimersWhere(of model.Ref, after string, limit int, wanted func(record.TimerRole) bool,
		yield func(position string, ref model.Ref, name string, t *recordv1.Timer)) (next string, err error)
}

// Message is a message that a shard actor receives on behalf of its timer queue.
type Message interface{ term() config.Leadership }

// inTerm is embedded in each Message to say which term of leadership the message belongs to. The queue
// ignores messages of other terms.
type inTerm struct{ leadership config.Leadership }

func (m inTerm) term() config.Leadership { return m.leadership }

type (
	// timerSet reports that a commit has set timers.
	timerSet struct {
		inTerm
		ref  model.Ref
		next Earliest
	}
	// timerDue reports that the next timer is due.
	timerDue struct{ inTerm }
	// pollDue asks for a look behind a long main pass.
	pollDue struct{ inTerm }
	// timerDone carries the result of an attempt to fire a timer.
	timerDone struct {
		inTerm
		id  timerID
		err error
	}
)

// Earliest holds the earliest due time among some timers for each role of their names, or 0.
type Earliest [record.TimerRoles]int64

// TimerSet returns the message that tells a queue when the timers are due that an entity has set.
func TimerSet(leadership config.Leadership, ref model.Ref, next Earliest) Message {
	return &timerSet{inTerm{leadership}, ref, next}
}

// Start returns the timer queue of a new term, and starts its first pass over the due timers.
func Start(cfg *config.Config, system *actorsystem.System, shard Shard) *Queue {
	t := &Queue{
		Shard: shard, cfg: cfg, system: system, began: time.Now(),
		main: &pass{task: timersTask, wants: byRole(record.TimerRole.HoldsWork)}, finished: newFinishedPass(),
		firing: map[timerID]firing{}, fires: map[model.Ref]line{},
		kinds: cfg.Registry.Load(), uncompared: schedules(cfg.Registry),
	}
	ctx, stop := context.WithCancel(shard.Leadership.Context())
	t.stop = stop
	t.yield = func(name string, step task.Result) error { return cfg.Tasks.Yield(ctx, name, step) }
	t.reportLag(t.main, 0)
	t.pass()
	return t
}

// Stop stops the queue at the end of its term.
func (t *Queue) Stop() {
	t.stop()
	t.reportLag(t.main, 0)
	t.reportLag(t.finished, 0)
	if t.wake != nil {
		t.wake.Stop()
	}
}

// Receive handles a message to the queue. For each timer that must fire, it passes a call for the timer's
// entity to the given route function.
func (t *Queue) Receive(message Message, route func(*admission.Call)) {
	if message.term() != t.Leadership {
		return
	}
	switch m := message.(type) {
	case *timerSet:
		t.timerSet(m)
	case *timerDue:
		t.checkDue()
	case *pollDue:
		t.overtake()
	case *page:
		t.pageRead(m, route)
	case *timerDone:
		t.timerDone(m)
	}
}

// Tick does the queue's periodic work. The shard actor calls it at each of its own ticks.
func (t *Queue) Tick(now time.Time) {
	t.Refusals.forgetStale(now)
	for p := range t.passes {
		t.relieve(p, now)
	}
	t.removeFinished()
	if kinds := t.cfg.Registry.Load(); kinds != t.kinds { // a deploy may have changed the schedules
		t.kinds, t.uncompared = kinds, schedules(t.cfg.Registry)
		t.pass()
	}
	t.checkDue()
}

func (t *Queue) tell(message Message) { t.system.Send(t.Actor, message) }

func (t *Queue) attr() slog.Attr { return slog.Uint64("shard", uint64(t.Number)) }

// passes yields the passes that exist.
func (t *Queue) passes(yield func(*pass) bool) {
	for _, p := range [...]*pass{t.main, t.finished, t.urgent, t.others, t.retry} {
		if p != nil && !yield(p) {
			return
		}
	}
}

func (t *Queue) timerSet(m *timerSet) {
	for role, at := range m.next {
		if at == 0 {
			continue
		}
		nextWave := t.fires[m.ref].count > 0 && at > t.cfg.Clock().Add(waveGap).UnixNano()
		for p := range t.passes {
			if !p.wants(m.ref, record.TimerRole(role)) {
				continue
			}
			p.timerSet(at, nextWave)
			if at <= p.position.At {
				t.leave(p, m.ref)
			}
		}
		t.arm(at)
	}
}

// arm ensures that a pass over the due timers starts by the given time, or else as soon as the running one has ended.
func (t *Queue) arm(at int64) {
	if at == 0 || at == math.MaxInt64 || (t.next != 0 && t.next <= at) {
		return
	}
	t.next = at
	if t.wake != nil {
		t.wake.Stop()
	}
	t.wake = time.AfterFunc(time.Unix(0, at).Sub(t.cfg.Clock()), func() { t.tell(&timerDue{inTerm{t.Leadership}}) })
}

// checkDue starts a pass over the due timers if the time planned for it has come. Because the clock can jump,
// the queue also calls checkDue at every tick. If the clock has gone back, the pass starts at once, since the
// planned time may now be far away and only the store knows what is due.
func (t *Queue) checkDue() {
	now := t.cfg.Clock().UnixNano()
	back := now < t.lastNow
	t.lastNow = now
	if !back && (t.next == 0 || now < t.next) {
		return
	}
	t.next = 0
	t.pass()
}

func (t *Queue) pass() {
	if t.main.running {
		t.again = true
		return
	}
	if t.cfg.TimersHeld() != "" {
		t.arm(t.cfg.Clock().Add(retryTimer).UnixNano())
		return
	}
	t.again = false
	t.begin(t.main)
}

// relieve unblocks a pass that has been waiting too long (slowTimers) for firing timers to finish. It marks
// the entity with the most firing timers as slow. That entity's firing timers then stop counting against
// the queue's memory, and until they have finished, its other timers are skipped. Without this, one hanging
// handler would block all timers of the shard.
func (t *Queue) relieve(p *pass, now time.Time) {
	if !p.stalled || now.Sub(p.stalledAt) < slowTimers {
		return
	}
	var slowest model.Ref
	count := 0
	for ref, own := range t.fires {
		if n := own.count; !own.slow && (n > count || n == count && ref.String() < slowest.String()) {
			slowest, count = ref, n
		}
	}
	if count == 0 {
		return
	}
	own := t.fires[slowest]
	own.slow = true
	t.fires[slowest] = own
	for id, f := range t.firing {
		if id.ref == slowest {
			f.by.firing--
		}
	}
	t.cfg.Logger.Warn("an entity's timers are slow, so the shard's other timers stop waiting for them", t.attr(),
		slog.String("entity", slowest.String()), slog.Int("firing", count))
	t.readOn(p)
}

// conclude follows the main pass, and begins the next one if that is due.
func (t *Queue) conclude() {
	t.urgent = nil
	t.others = nil
	t.retry = nil
	t.leftBehind = false
	t.crowd = nil
	t.removeFinished()
	if t.again {
		t.pass()
	}
}

// mayFire reports whether a pass may send a due timer to its entity. If not, it sees to it that a later pass does.
func (t *Queue) mayFire(p *pass, due dueTimer) bool {
	f, fires := t.firing[due.timerID]
	at := EarliestFiring(due.timer, t.Leadership.Term(), t.cfg.TimerSkew)
	switch {
	case fires:
		f.met = true
		t.firing[due.timerID] = f
		if due.timer == nil || f.set == due.timer.GetSet() { // this occurrence is on its way
			return false
		}
	case t.fires[due.ref].slow:
	case at > t.cfg.Clock().UnixNano():
		t.arm(at)
	case due.waitsInLine() && p.held.has(due.ref):
		t.Refusals.note(due.timerID, WaitsForEarlier, time.Now())
		t.arm(t.cfg.Clock().Add(retryTimer).UnixNano())
	default:
		return true
	}
	t.leave(p, due.ref)
	return false
}

// fire sends a due timer to its entity, if it may.
func (t *Queue) fire(p *pass, due dueTimer, route func(*admission.Call)) {
	if !t.mayFire(p, due) {
		return
	}
	id := due.timerID
	work := &Firing{Name: due.name, Set: due.timer.GetSet(), Bytes: due.bytes}
	own := t.fires[due.ref]
	own.count++
	if due.timer != nil && due.waitsInLine() {
		work.left = new(atomic.Bool)
		if own.inLine > 0 {
			work.earlierLeft = own.lastLeft
		}
		own.inLine++
		own.lastLeft = work.left
	}
	t.fires[due.ref] = own
	t.firing[id] = firing{by: p, set: work.Set, left: work.left}
	p.firing++
	ended := p.step.add()
	route(&admission.Call{
		Ref: due.ref, Work: work, Metrics: t.cfg.Metrics,
		Done: func(a admission.Answer) {
			if a.Err != nil {
				work.Leave()
			}
			ended(work.StateBytes)
			t.tell(&timerDone{inTerm{t.Leadership}, id, a.Err})
		},
	})
}

// timerDone handles the result of an attempt to fire a timer.
func (t *Queue) timerDone(m *timerDone) {
	f := t.firing[m.id]
	delete(t.firing, m.id)
	if m.err == nil {
		delete(t.uncompared, m.id)
		t.Refusals.forget(m.id)
		if f.by == t.main && t.main.backlog == nil {
			t.cfg.Tasks.Created(timersTask, 1) // steady load
		}
	} else {
		t.refused(m.id, m.err)
		t.leftBehind = true
	}
	if f.left != nil && f.left.Load() {
		for p := range t.passes {
			t.leave(p, m.id.ref)
		}
	}
	own := t.fires[m.id.ref]
	if !own.slow {
		f.by.firing--
	}
	if f.left != nil {
		own.inLine--
	}
	own.count--
	t.fires[m.id.ref] = own
	if own.count == 0 {
		delete(t.fires, m.id.ref)
	}
	switch now := t.cfg.Clock(); {
	case m.err != nil:
		t.arm(now.Add(retryTimer).UnixNano())
	case f.met, own.slow && own.count == 0:
		t.arm(now.UnixNano())
	}
	if f.by.stalled {
		t.readOn(f.by)
	}
}

// schedules returns the declared schedules of all kinds, whichever shard they belong to.
func schedules(registry *model.Registry) map[timerID]struct{} {
	all := map[timerID]struct{}{}
	for def := range registry.All() {
		for _, s := range def.Schedules() {
			all[timerID{s.Entity, s.Name}] = struct{}{}
		}
	}
	return all
}

// compareSchedules asks this shard's entities to check their stored timers against the schedules that are
// declared in code. Each schedule is checked once per term.
func (t *Queue) compareSchedules(route func(*admission.Call)) {
	for id := range t.uncompared {
		switch owns, known := t.cfg.Owns(t.Number, id.ref); {
		case !known:
			t.arm(t.cfg.Clock().Add(retryTimer).UnixNano())
		case owns:
			t.fire(t.main, dueTimer{timerID: id}, route)
		default:
			delete(t.uncompared, id)
		}
	}
}
