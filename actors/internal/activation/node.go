package activation

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"writ/actors/internal/actorsystem"
	"writ/actors/internal/admission"
	"writ/actors/internal/config"
	"writ/actors/internal/purge"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
	"writ/base/model"
	"writ/base/textutil"
	writv1 "writ/proto/writ/v1"
)

// Node holds what all activations of one runtime share. Its methods validate and decode requests
// before they reach an activation, and are safe for concurrent use.
type Node struct {
	cfg      *config.Config
	system   *actorsystem.System
	sender   *relay.Sender
	host     Host
	running  runningHandlers[*Shard]
	failures handlerFailures
	memory   *admission.Memory
	sagas    admission.Sagas
	// commitSizes holds an *atomic.Int64 for each kind; see memory.usualCommit.
	commitSizes sync.Map
	// states is the total weight of the states in memory that can be unloaded.
	states atomic.Int64
	// replyWaits counts the calls that wait for a deferred reply. Their number is limited per node, because
	// each also counts toward the gateway's limit on calls in progress. Too many waiting calls could
	// otherwise crowd out the calls that would complete the replies.
	replyWaits admission.SharedGauge
	// unsetSchedules holds the scheduleIDs of the declared schedules whose timers could not be set, so that
	// each failure is logged only once.
	unsetSchedules sync.Map
	// earlyReplies holds the sagaName of each saga for which LogChildRepliedEarly has been logged.
	earlyReplies sync.Map
}

// Host gives activations access to the shards of their node.
type Host struct {
	// StoreOf returns the store of a hosted shard, or nil.
	StoreOf func(shard uint32) config.Store
	// Leads reports whether this node leads a shard.
	Leads func(shard uint32) bool
	// Submit passes a call to the actor of a shard, or refuses it.
	Submit func(shard uint32, c *admission.Call)
}

// NewNode returns the shared state of a runtime's activations.
func NewNode(cfg *config.Config, system *actorsystem.System, sender *relay.Sender, host Host) *Node {
	return &Node{cfg: cfg, system: system, sender: sender, host: host, memory: admission.NewMemory(cfg.WorkLimit, cfg.Shedding, cfg.Patience)}
}

// Memory returns the budget from which the activations reserve the memory for their work.
func (n *Node) Memory() *admission.Memory { return n.memory }

// Sagas returns what admits the node's new sagas.
func (n *Node) Sagas() *admission.Sagas { return &n.sagas }

// ReplyWaitCount returns the number of calls that wait for a deferred reply.
func (n *Node) ReplyWaitCount() int64 { return n.replyWaits.Load() }

// ErrNoReplica returns the answer to a call for a shard that this node does not host.
func ErrNoReplica(node string, shard uint32) error {
	return model.Errorf(model.NotExecuted, "node %s has no replica of shard %d", node, shard)
}

// Shard holds what the activations of one shard share. It is safe for concurrent use.
type Shard struct {
	Number uint32
	Store  config.Store
	// Life ends when the node stops hosting the shard.
	Life context.Context //nolint:containedctx // it bounds background work
	// States is the total weight, in bytes, of the shard's entity states that are in memory.
	States atomic.Int64
	// TransientErrors holds the latest transient delivery error of each lane. Relays write it, and it is
	// shown to operators.
	TransientErrors relay.TransientErrors
	Senders         purge.Senders

	waits     admission.SharedGauge // reads that wait for a version
	sinkCalls sinkGate
	changes   halfLoads
	unflushed unflushedLoans
}

// Usage holds what an activation shares with its shard actor.
type Usage struct {
	relay.Counts
	// Queue holds the calls that wait for the entity.
	Queue admission.Queue
	// Bytes is the weight of the entity's state, or 0 while the state is not in memory.
	Bytes atomic.Int64
	// Memory is what the activation has reserved for its work in progress.
	Memory admission.Reservation
	// UnreadResumes counts the Resume messages in the activation's mailbox.
	UnreadResumes atomic.Int32
	// Exit may be read once the activation has terminated.
	Exit Exit
}

// Supervisor is an activation's link to its shard actor. Each method sends a message and returns.
type Supervisor interface {
	// Broken reports that the activation accepts no more work. The supervisor answers with Retire.
	Broken()
	// Busy declines the shard actor's [Retire] request, because the activation still has work.
	Busy()
	// Bounce hands a call back to the shard actor, because the activation is stopping and has not started it.
	Bounce(*admission.Call)
	// TimerSet reports that a commit has set timers.
	TimerSet(leadership config.Leadership, next timerqueue.Earliest)
	// Finished reports that the activation has ended its work, so the shard actor can stop it.
	Finished()
}

// Exit describes why an activation has finished, and whether it must be started again.
type Exit struct {
	// Idle is set if the activation stopped because it was not used.
	Idle bool
	// Undelivered is set if the entity still has events to deliver, other than on parked or paused lanes. The
	// shard actor must then start a new activation.
	Undelivered bool
	// Failed is set if the store could not be read, or may hold events that the relay does not know of. The
	// entity must then be started again after a delay.
	Failed bool
}

// These are the messages that a shard actor sends to an activation. After Retire or
// Revoke, the shard actor sends no more work, unless the activation declines to stop by calling
// Supervisor.Busy.
type (
	// CallsWait tells the activation that Usage.Queue has calls.
	CallsWait struct{}
	// Resume asks the activation to send the waiting events of the given lanes, or of all its lanes if none is
	// given.
	Resume struct {
		Lanes relay.WaitingLanes
		// Inherited is as in relay.Page.
		Inherited bool
	}
	// Retire asks the activation to stop if it is idle.
	Retire struct{}
	// Revoke tells the activation that the leadership has ended. If Now is set, the activation stops without
	// waiting for the results of the records that it has proposed.
	Revoke struct{ Now bool }
)

// CheckRef validates an entity's name and returns the definition of its kind.
func (n *Node) CheckRef(tenant string, e *writv1.EntityRef) (model.Ref, *model.Definition, error) {
	ref := model.Ref{Tenant: tenant, Kind: e.GetKind(), ID: e.GetId()}
	if err := cmp.Or(n.checkName("tenant", tenant), n.checkName("entity's id", ref.ID)); err != nil {
		return ref, nil, err
	}
	def, err := n.cfg.Registry.Find(ref.Kind)
	if e, ok := errors.AsType[*model.Error](err); ok && e.Reason != model.Invalid {
		return ref, nil, err
	} else if err != nil {
		return ref, nil, model.Errorf(model.Invalid, "the kind %q is not defined", textutil.Truncate(ref.Kind, 64))
	}
	return ref, def, nil
}

// checkName validates the tenant or the id of an entity.
func (n *Node) checkName(what, name string) error {
	switch limit := n.cfg.Limits.Name; {
	case len(name) > limit:
		return config.TooLarge(what, "Name", len(name), limit)
	case !config.ValidName(name, limit):
		return model.Errorf(model.Invalid, "the %s must be a UTF-8 string of 1 to %d bytes", what, limit)
	}
	return nil
}

// badKey returns the error for an idempotency key that is missing or too long.
func (n *Node) badKey(key string) error {
	if limit := n.cfg.Limits.Key; len(key) > limit {
		return config.TooLarge("idempotency key", "Key", len(key), limit)
	}
	return model.Errorf(model.Invalid, "the idempotency key is missing")
}

// NotLeading returns the answer to a call for a shard that this node does not lead.
func NotLeading(node string, shard uint32) *model.Error {
	return model.Errorf(model.NotExecuted, "node %s does not lead shard %d", node, shard)
}
