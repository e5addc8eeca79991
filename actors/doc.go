// Package actors executes commands. It is the entity runtime on a shard's
// leader: it runs one actor per active entity, deduplicates commands by
// idempotency key, calls the handler, proposes the result to the shard's Raft
// log, and delivers the emitted events. Commands arrive from
// internal/api/gateway, already authorized and routed; persistence/replica
// replicates the proposals. It uses the actor package of protoactor-go, but not
// its cluster or remote packages.
//
// # Structure
//
// A [Runtime] hosts shards. Each open shard has one permanent shard actor,
// which is the parent of the shard's entity actors and the only one that sends
// them work. An entity actor (an activation) handles its entity's commands and
// events one at a time. Its relay, a child actor, owns its lanes and drains its
// outbox. The sender batches the events of all relays by destination shard.
//
// This package holds the entry points and the shard actor. The packages under
// internal hold the rest: activation is the entity actor, relay holds the relay
// and the sender, timerqueue finds due timers, and purge removes expired keys
// and deleted entities.
//
// The shard actor counts the calls in progress per entity and publishes which
// entities are at their limit, so that [Runtime.Forward] can refuse further
// calls without sending a message to the shard actor.
//
//	Forward, DeliverBatch ─► shard actor ─► activation ─► Leadership.Propose ─► (committed) ─► answer
//	                                            └─ relay ─► sender ─► another shard actor
//
// # Invariants
//
//   - A shard actor refuses all work as NOT_EXECUTED unless it holds a
//     [Leadership]. Its activations stop when the leadership ends, so nothing
//     in memory survives a term.
//   - At most one activation of an entity takes work in a term. A new one
//     starts only after every record of the previous activation is committed
//     or has failed.
//   - An activation is pipelined: the next command works on the uncommitted
//     state while earlier records are in flight. No response is sent before
//     the last record that it depends on is committed. A response that depends
//     on something being absent also waits for a barrier, which confirms that
//     this node is still the leader.
//   - If a record fails, the entity's later records in flight fail with it,
//     and the activation is dropped.
//   - An event is always sent before it is acknowledged. If its destination
//     refuses it, that attempt is committed before the event is sent again.
//   - No actor blocks while it receives: sends and scans run in goroutines of
//     the runtime, which waits for them on Close. Handlers are the exception:
//     they run inside their entity's actor, and block only that entity. So does
//     a message with an unknown field, for which the entity asks the meta group's
//     leader whether a deploy has removed that field.
//
// # Memory
//
// A read of a small entity starts no activation (activation.ReadInactive).
//
// Activations are a cache of the store. An entity that is rarely used is evicted
// soon, and idle ones stay within Config.IdleBytes (passivation.go). A relay
// exists only while there are events to send. Lanes that do not fit into memory
// wait in the store (relay.Backlog). An activation reserves memory from
// Config.WorkBytes before it loads its state or handles a call, and the call
// waits if there is no room (admission.Memory).
//
// # Failures
//
// If a command handler panics, returns an error that was not created through
// its entity.Context, or produces an invalid result, the caller gets
// HANDLER_PANIC. Nothing is stored, so the response waits for a barrier instead
// of a commit. The state is reloaded for the next command. If an event handler
// fails in the same way, the event is refused and its emitter counts an attempt.
// If the commit result of a record is unknown, the caller gets OUTCOME_UNKNOWN,
// and can learn the outcome later with the same key.
//
// # Goroutines
//
// The runtime owns one ticker, and one goroutine for each batch in flight. It
// also owns these goroutines per shard actor: one reads timers, one purges, and
// one for each destination reads the lanes that wait in the store.
//
// Actors run on the runtime's own worker pool (internal/actorsystem), so an
// idle actor has no goroutine.
package actors
