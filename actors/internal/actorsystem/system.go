package actorsystem

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/asynkron/protoactor-go/actor"
)

// quiet is a log handler that drops protoactor's messages below the warning level.
type quiet struct{ slog.Handler }

func (q quiet) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && q.Handler.Enabled(ctx, level)
}

func (q quiet) WithAttrs(attrs []slog.Attr) slog.Handler { return quiet{q.Handler.WithAttrs(attrs)} }

func (q quiet) WithGroup(name string) slog.Handler { return quiet{q.Handler.WithGroup(name)} }

// System runs the actors and the background goroutines of one runtime. It is safe for
// concurrent use.
type System struct {
	proto      *actor.ActorSystem
	dispatcher dispatcher
	names      atomic.Uint64
	spawners   sync.Pool // of *spawner
	goroutines sync.WaitGroup
	shutdown   sync.Once // protoactor panics if it is shut down twice
}

// New starts an actor system that writes its warnings to log. Stop it with Close.
func New(log *slog.Logger) *System {
	system := actor.NewActorSystem(actor.WithLoggerFactory(func(*actor.ActorSystem) *slog.Logger {
		return slog.New(quiet{log.Handler()})
	}))
	// Shrink protoactor's registry of actors ("processes") to a single bucket, which still has 32 locks. By
	// default the registry is spread over 32,768 maps, which take ten megabytes once all are used and cause a
	// cache miss for every spawn. Shrinking may drop the two processes that protoactor has already
	// registered. That is harmless, because nothing looks them up by name.
	buckets := &system.ProcessRegistry.LocalPIDs.LocalPIDs
	*buckets = append((*buckets)[:0:0], (*buckets)[0])
	return &System{proto: system}
}

// Send puts a message into an actor's mailbox. It never blocks.
func (s *System) Send(to *actor.PID, message any) { s.proto.Root.Send(to, message) }

// Go runs work in a goroutine that Close waits for.
func (s *System) Go(work func()) { s.goroutines.Go(work) }

// Close waits for all goroutines and running handlers. The caller must have stopped the actors.
func (s *System) Close() {
	s.shutdown.Do(s.proto.Shutdown)
	s.goroutines.Wait()
	s.dispatcher.close()
}

// SpawnRoot starts an actor that has no parent.
func (s *System) SpawnRoot(a actor.Actor) (*actor.PID, error) {
	// Give the root actor a spawner (a reusable actor.Props) of its own instead of one from the pool.
	// protoactor restarts a failed root actor by asking the spawner for the actor again, so the spawner must
	// not be reused for another actor.
	own := s.newSpawner()
	own.next = a
	return s.proto.Root.SpawnNamed(own.props, s.name())
}

// Actors returns the number of live actors.
func (s *System) Actors() (n int) {
	for _, name := range s.proto.ProcessRegistry.LocalPIDs.LocalPIDs[0].Keys() {
		if name[0] == namePrefix {
			n++
		}
	}
	return n
}

// spawner holds an actor.Props that is reused to spawn many child actors, one at a time. Its producer
// function returns the actor in the field "next". Reuse is safe because a child actor is never restarted, so
// protoactor calls the producer only during the spawn.
type spawner struct {
	props *actor.Props
	next  actor.Actor
}

func (s *System) newSpawner() *spawner {
	sp := &spawner{}
	// A failed actor is stopped instead of restarted, so that its successor reads its state from the store.
	stop := actor.NewOneForOneStrategy(0, 0, func(any) actor.Directive { return actor.StopDirective })
	sp.props = actor.PropsFromProducer(func() actor.Actor { return sp.next }, actor.WithSupervisor(stop),
		actor.WithMailbox(func() actor.Mailbox { return &mailbox{dispatcher: &s.dispatcher} }))
	return sp
}

// Spawn starts a child actor. Its parent supervises it, and is told when it has terminated. But a parent that
// stops must itself stop its children and wait for them: Spawn leaves out protoactor's set of children, which
// costs more than the rest of the spawn.
func (s *System) Spawn(parent actor.SpawnerContext, child actor.Actor) (*actor.PID, error) {
	sp, _ := s.spawners.Get().(*spawner)
	if sp == nil {
		sp = s.newSpawner()
	}
	sp.next = child
	pid, err := actor.DefaultSpawner(s.proto, s.name(), sp.props, parent)
	sp.next = nil
	s.spawners.Put(sp)
	return pid, err
}

// namePrefix tells actors from protoactor's own processes.
const namePrefix = '#'

// name returns a name that was never used before, because late messages for a stopped actor would otherwise
// reach its successor.
func (s *System) name() string {
	return string(strconv.AppendUint(append(make([]byte, 0, 16), namePrefix), s.names.Add(1), 32))
}
