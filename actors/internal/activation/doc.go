// Package activation is the actor of one entity. It deduplicates commands by idempotency key, runs
// handlers, and proposes their results to the shard's Raft log.
//
// The type activation owns the entity's state and its queue of proposals. Each feature is a part that
// the activation owns: commands, reads, inbox, outbox, timers, replies, tables, journals, sinkCaller
// and purging. All parts run in the activation's turn, so none needs a lock. [Node] validates and
// decodes requests before they reach an activation.
package activation
