package actors

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/activation"
	"writ/actors/internal/actorsystem"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
)

// Runtime hosts the activations of one node. All methods may be called from any
// goroutine. Several runtimes in one process do not disturb each other.
type Runtime struct {
	cfg    Config
	log    *slog.Logger
	system *actorsystem.System
	sender *relay.Sender
	node   *activation.Node
	quit   chan struct{}

	mu     sync.RWMutex
	shards map[uint32]*shard
	closed bool
	hosted atomic.Int64 // len(shards), for readers that must not take the lock
}

// shard holds the state of one shard on this node. The Runtime's methods and the shard actor both access it.
type shard struct {
	activation.Shard
	store       Store // all of it, of which activation.Shard has a part
	endLife     context.CancelFunc
	shardActor  *actor.PID
	calls       admission.SharedGauge // client calls in progress
	events      admission.SharedGauge // deliveries to entities in progress
	outside     admission.SharedGauge // deliveries to sinks, counted separately because they may hang
	activations atomic.Int64          // number of activations that have not terminated
	// crowded holds the entities that have reached their limit of calls in progress. The shard actor writes
	// it, and Runtime.route reads it.
	crowded crowded
	// busy holds the entities that are listed as problems. It is nil until the first tick.
	busy atomic.Pointer[[]EntityLoad]
	// These fields record, for operators, why timers do not fire and why lanes cannot be purged.
	timerRefusals timerqueue.Refusals
	purgeFailures purge.Failures
	// latestLeadership is this node's most recent leadership of the shard, which may have ended. It is nil
	// until the node first leads the shard.
	latestLeadership atomic.Pointer[Leadership]
	// backlog is the shard actor's backlog, for operators' questions. It is nil while there is no leadership.
	backlog atomic.Pointer[relay.Backlog]
	// ended is closed when the shard actor has stopped.
	ended chan struct{}
	// left is closed when Drop gives up waiting for the shard actor, because a handler does not return.
	left chan struct{}
}

// New starts a runtime. Stop it with Close.
func New(cfg Config) (*Runtime, error) {
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("actors configuration: %w", err)
	}
	log := cfg.Logger
	r := &Runtime{
		cfg:    cfg,
		log:    log,
		system: actorsystem.New(log),
		quit:   make(chan struct{}),
		shards: map[uint32]*shard{},
	}
	r.sender = relay.NewSender(&r.cfg, r.system)
	r.node = activation.NewNode(&r.cfg, r.system, r.sender, activation.Host{StoreOf: r.storeOf, Leads: r.leads, Submit: r.submit})
	r.system.Go(r.keepTime)
	return r, nil
}

// Open starts the actor of a shard. The actor refuses all work until Lead gives it a leadership.
func (r *Runtime) Open(number uint32, store Store) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return errClosed()
	}
	if r.shards[number] != nil {
		return fmt.Errorf("shard %d is open already", number)
	}
	s := &shard{Number: number, Store: store, store: store, ended: make(chan struct{}), left: make(chan struct{})}
	s.Life, s.endLife = context.WithCancel(context.Background())
	pid, err := r.system.SpawnRoot(newShardActor(r, s))
	if err != nil {
		return fmt.Errorf("start the actor of shard %d: %w", number, err)
	}
	s.shardActor = pid
	r.shards[number] = s
	r.hosted.Add(1)
	return nil
}

// Lead tells a shard's actor that this node now leads the shard, under the given leadership. Any activations
// of the previous leadership are stopped.
func (r *Runtime) Lead(number uint32, leadership Leadership) {
	r.tell(number, &lead{leadership: leadership})
}

// RoutesChanged tells the runtime that shards may have new leaders. Lanes that are waiting after a transient
// error are retried at once.
func (r *Runtime) RoutesChanged() {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.shards {
		r.system.Send(s.shardActor, relay.RoutesChanged{})
	}
}

// Drop stops a shard's actor and its activations, and waits for them. Calls in flight are answered with
// OUTCOME_UNKNOWN. A handler that does not return within Config.Patience is logged and abandoned. If it ever
// returns, its result is refused, because its leadership has ended.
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
	r.node.LogAbandoned(&s.Shard)
}

// shutdown removes a shard and tells its actor to stop. It returns nil if the shard is not open.
func (r *Runtime) shutdown(number uint32) *shard {
	r.mu.Lock()
	s := r.shards[number]
	if s == nil {
		r.mu.Unlock()
		return nil
	}
	// Once the shard is removed from the map, no further call is sent to its actor. The actor answers all
	// calls that it has already received.
	delete(r.shards, number)
	r.hosted.Add(-1)
	r.mu.Unlock()
	s.endLife()
	r.system.Send(s.shardActor, shutdown{})
	return s
}

// Close drops all shards and stops the runtime's goroutines. It waits for running handlers and deliveries
// until ctx ends.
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
	go func() { // this goroutine can outlive ctx, and exits when all work has ended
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
		r.sender.Close()
		if first {
			close(r.quit)
		}
		r.system.Close()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("close actors: %w", ctx.Err())
	}
}

// keepTime does the runtime's periodic work, and sends a tick to every shard actor.
func (r *Runtime) keepTime() {
	ticker := time.NewTicker(r.cfg.TickInterval())
	defer ticker.Stop()
	for {
		select {
		case <-r.quit:
			return
		case now := <-ticker.C:
			r.node.WatchHandlers(now)
			r.sender.Tidy()
			r.node.Memory().Tidy()
			r.node.Sagas().Tidy(now)
			r.mu.RLock()
			for _, s := range r.shards {
				r.system.Send(s.shardActor, tick{now: now})
			}
			r.mu.RUnlock()
		}
	}
}

// ReservedBytes returns the memory that work in progress has reserved.
func (r *Runtime) ReservedBytes() int64 {
	return r.node.Memory().Reserved() + r.cfg.Sinks.ReservedBytes()
}

// ReserveForSearch waits until there is memory for a search's answer of the given encoded size. The caller must
// hold no other reservation, and must call release. The only error is that of ctx.
func (r *Runtime) ReserveForSearch(ctx context.Context, tenant string, size int64) (release func(), err error) {
	loan := r.node.Memory().Searches().Await(ctx, model.Ref{Tenant: tenant}, activation.WorkBytes(size))
	if loan == nil {
		return nil, ctx.Err()
	}
	return loan.Return, nil
}

// ReserveForJSON waits until there is memory for converting messages of an entity or a kind from or to JSON. The caller
// must call release. The only error is that of ctx.
func (r *Runtime) ReserveForJSON(ctx context.Context, owner model.Ref, bytes int64) (release func(), err error) {
	loan := r.node.Memory().JSON().Await(ctx, owner, bytes)
	if loan == nil {
		return nil, ctx.Err()
	}
	return loan.Return, nil
}

// MemoryWaits returns the number of entities, reads and calls to sinks that wait for memory, and the longest of their waits.
func (r *Runtime) MemoryWaits() (waiting int, longest time.Duration) {
	return r.node.Memory().Waiting()
}

// MemoryBytes estimates the heap that activations hold.
func (r *Runtime) MemoryBytes() (sum int64) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	for _, s := range r.shards {
		sum += heapBytes(s.activations.Load(), s.States.Load())
	}
	return sum
}

// shard returns a hosted shard, or nil if the shard is not hosted.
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
	r.system.Send(s.shardActor, message)
	return true
}

// storeOf returns the store of a hosted shard, or nil if the shard is not hosted.
func (r *Runtime) storeOf(number uint32) config.Store {
	if s := r.shard(number); s != nil {
		return s.Store
	}
	return nil
}

// leads reports whether this node leads a shard.
func (r *Runtime) leads(number uint32) bool {
	s := r.shard(number)
	if s == nil {
		return false
	}
	leadership := s.latestLeadership.Load()
	return leadership != nil && (*leadership).Context().Err() == nil
}

// submit passes work that has been admitted already to a shard's actor.
func (r *Runtime) submit(number uint32, c *admission.Call) {
	if !r.tell(number, c) {
		c.Refuse(activation.ErrNoReplica(r.cfg.Node, number))
	}
}

func errClosed() *model.Error {
	return model.Errorf(model.NotExecuted, "the node is shutting down")
}
