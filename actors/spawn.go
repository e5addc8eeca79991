package actors

import (
	"log/slog"
	"strconv"

	"github.com/asynkron/protoactor-go/actor"
)

// newActorSystem makes the actor system of a runtime.
func newActorSystem(log *slog.Logger) *actor.ActorSystem {
	system := actor.NewActorSystem(actor.WithLoggerFactory(func(*actor.ActorSystem) *slog.Logger {
		return slog.New(quiet{log.Handler()})
	}))
	// The registry of names is spread over 32,768 maps: ten megabytes once all are used, and
	// cache misses for every spawn. One bucket still has 32 locks. The two processes that the
	// system has registered by now are never looked up by name.
	buckets := &system.ProcessRegistry.LocalPIDs.LocalPIDs
	*buckets = append((*buckets)[:0:0], (*buckets)[0])
	return system
}

// spawner holds props that are used for one actor after the other. That is possible because
// no actor is ever restarted, so the producer is called only while spawning.
type spawner struct {
	props *actor.Props
	next  actor.Actor
}

func (r *Runtime) newSpawner() *spawner {
	s := &spawner{}
	// What has failed is stopped and started again from the store, never restarted with
	// what it had in memory.
	stop := actor.NewOneForOneStrategy(0, 0, func(any) actor.Directive { return actor.StopDirective })
	s.props = actor.PropsFromProducer(func() actor.Actor { return s.next }, actor.WithSupervisor(stop),
		actor.WithMailbox(func() actor.Mailbox { return &mailbox{dispatcher: r.actors} }))
	return s
}

// spawn starts a child. Its name is one that no actor of this runtime has had: late messages
// for an actor that has stopped would reach a successor of the same name.
func (r *Runtime) spawn(parent actor.SpawnerContext, child actor.Actor) (*actor.PID, error) {
	s, _ := r.spawners.Get().(*spawner)
	if s == nil {
		s = r.newSpawner()
	}
	s.next = child
	pid, err := parent.SpawnNamed(s.props, r.name())
	s.next = nil
	r.spawners.Put(s)
	return pid, err
}

func (r *Runtime) name() string { return strconv.FormatUint(r.names.Add(1), 36) }
