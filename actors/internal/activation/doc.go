// Package activation is the actor of one entity. It deduplicates commands by idempotency key, runs handlers,
// and proposes their results to the shard's Raft log.
//
// The type activation owns the entity's state and its queue of proposals. Each feature is a part that the
// activation owns: commands, reads, inbox, outbox, timers, replies, tables, journals, sinkCaller and purging.
// The parts run only while the activation handles a message, and it handles one at a time, so none of them
// needs a lock. [Node] validates and decodes requests before they reach an activation.
package activation
