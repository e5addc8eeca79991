package actors

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/entity"
)

// Runtime hosts the activations of one node. All methods may be called from any
// goroutine. Several runtimes in one process do not disturb each other.
type Runtime struct {
	cfg      Config
	log      *slog.Logger
	system   *actor.ActorSystem
	names    atomic.Uint64
	ticks    atomic.Uint64 // see fence.go
	actors   *dispatcher
	spawners sync.Pool // of *spawner
	// handlings are the handlers that run now.
	handlings handlings
	sender    *sender
	// replyWaits are the calls that wait for a deferred reply. They are bounded for the whole node,
	// since each also takes room in a gateway, which the calls that complete replies need too.
	replyWaits gauge
	// unsetSchedules are the timerIDs of declared schedules whose failure has been logged.
	unsetSchedules sync.Map

	quit chan struct{}
	wg   sync.WaitGroup

	mu     sync.RWMutex
	shards map[uint32]*shard
	closed bool
	hosted atomic.Int64 // len(shards), for those who must not take the lock
}

// shard is one hosted shard, as the entry point and the shard actor share it.
type shard struct {
	number      uint32
	store       Store
	shardActor  *actor.PID
	calls       gauge        // client calls in progress
	events      gauge        // deliveries in progress
	outside     gauge        // those to sinks, which may hang: they leave the others their room
	waits       gauge        // reads that wait for a version
	timers      gauge        // timers that fire
	activations atomic.Int64 // that have not terminated
	states      atomic.Int64 // encoded bytes of the states in memory
	sinkCalls   sinkGate
	changes     halves
	// crowded is written by the shard actor and read by the entry point.
	crowded crowded
	// transientErrors is written by relays and read for operators.
	transientErrors transientErrors
	ended           chan struct{}
	// left is closed when a drop has given up on a handler that does not return.
	left chan struct{}
}

// New starts a runtime. End it with Close.
func New(cfg Config) (*Runtime, error) {
	cfg = cfg.withDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("actors configuration: %w", err)
	}
	log := cfg.Logger
	r := &Runtime{
		cfg:    cfg,
		log:    log,
		system: newActorSystem(log),
		actors: &dispatcher{},
		quit:   make(chan struct{}),
		shards: map[uint32]*shard{},
	}
	r.sender = newSender(r)
	r.wg.Go(r.keepTime)
	return r, nil
}

// Open starts the shard actor of a shard. It refuses all work until Lead brings a leadership.
func (r *Runtime) Open(number uint32, store Store) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return errClosed()
	}
	if r.shards[number] != nil {
		return fmt.Errorf("shard %d is open already", number)
	}
	s := &shard{number: number, store: store, ended: make(chan struct{}), left: make(chan struct{})}
	own := r.newSpawner() // the root restarts its children, with the same producer
	own.next = newShardActor(r, s)
	pid, err := r.system.Root.SpawnNamed(own.props, "shard-"+r.name())
	if err != nil {
		return fmt.Errorf("start the actor of shard %d: %w", number, err)
	}
	s.shardActor = pid
	r.shards[number] = s
	r.hosted.Add(1)
	return nil
}

// Lead hands a new leadership of a shard over. The activations of the leadership before,
// if it had not ended, end.
func (r *Runtime) Lead(number uint32, leadership Leadership) {
	r.tell(number, &lead{leadership: leadership})
}

// RoutesChanged tells that shards may have new leaders: lanes that wait because
// of a transient error try again now.
func (r *Runtime) RoutesChanged() {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.shards {
		r.send(s.shardActor, routesChanged{})
	}
}

// Drop ends a shard's shard actor and its activations and waits for that. What was in
// flight is answered OUTCOME_UNKNOWN. A handler that does not return within
// Config.Patience is named in the log and left alone: what it decides, if it ever
// does, is refused, since its leadership has ended.
func (r *Runtime) Drop(number uint32) {
	s := r.shutdown(number)
	if s == nil {
		return
	}
	timeout := time.NewTimer(r.cfg.Patience)
	defer timeout.Stop()
	select {
	case <-s.ended:
		return
	case <-timeout.C:
	}
	close(s.left)
	for _, one := range r.handlings.of(s) {
		r.log.Error("a shard is dropped without waiting for a handler that has not returned",
			append(one.attrs(), slog.Uint64("shard", uint64(number)))...)
	}
}

// shutdown has a shard's shard actor end; nil if there is none.
func (r *Runtime) shutdown(number uint32) *shard {
	r.mu.Lock()
	s := r.shards[number]
	if s == nil {
		r.mu.Unlock()
		return nil
	}
	// Nobody sends to the shard actor from here on: what it has received it answers.
	delete(r.shards, number)
	r.hosted.Add(-1)
	r.mu.Unlock()
	r.send(s.shardActor, shutdown{})
	return s
}

// Close drops all shards and ends the runtime's goroutines. It waits for handlers
// and deliveries in progress, at most as long as ctx lives.
func (r *Runtime) Close(ctx context.Context) error {
	r.mu.Lock()
	var numbers []uint32
	for number := range r.shards {
		numbers = append(numbers, number)
	}
	first := !r.closed
	r.closed = true
	r.mu.Unlock()
	done := make(chan struct{})
	go func() { // owned by whoever closes; ends when all work has ended
		defer close(done)
		var drops sync.WaitGroup
		for _, number := range numbers {
			drops.Go(func() {
				if s := r.shutdown(number); s != nil {
					<-s.ended
				}
			})
		}
		drops.Wait()
		r.sender.close()
		if first {
			close(r.quit)
			r.system.Shutdown() // panics when called twice
		}
		r.wg.Wait()
		r.actors.close()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close actors: %w", ctx.Err())
	}
}

// keepTime gives the shard actors their pace.
func (r *Runtime) keepTime() {
	ticker := time.NewTicker(r.cfg.tick())
	defer ticker.Stop()
	for {
		select {
		case <-r.quit:
			return
		case now := <-ticker.C:
			r.watchHandlers(now)
			r.sender.tidy(now)
			r.mu.RLock()
			for _, s := range r.shards {
				r.send(s.shardActor, tick{now: now})
			}
			r.mu.RUnlock()
		}
	}
}

// MemoryBytes estimates the heap that activations hold.
func (r *Runtime) MemoryBytes() (sum int64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.shards {
		sum += s.activations.Load()*activationBytes + s.states.Load()*stateFactor
	}
	return sum
}

// shard is a hosted shard, nil if it is not.
func (r *Runtime) shard(number uint32) *shard {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.shards[number]
}

// tell sends a message to a shard's shard actor, if the shard is open.
func (r *Runtime) tell(number uint32, message any) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	s := r.shards[number]
	if s == nil {
		return false
	}
	r.send(s.shardActor, message)
	return true
}

func (r *Runtime) send(to *actor.PID, message any) { r.system.Root.Send(to, message) }

func errClosed() *entity.Error {
	return entity.Errorf(entity.NotExecuted, "the node is shutting down")
}

// quiet passes warnings on and drops the actor system's smaller talk.
type quiet struct{ slog.Handler }

func (q quiet) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && q.Handler.Enabled(ctx, level)
}

func (q quiet) WithAttrs(attrs []slog.Attr) slog.Handler { return quiet{q.Handler.WithAttrs(attrs)} }

func (q quiet) WithGroup(name string) slog.Handler { return quiet{q.Handler.WithGroup(name)} }
