// Package persistence stores the data of one shard: the states of its entities, the idempotency keys
// with their outcomes, the outbox, and the applied marks (the consumer offset of each incoming lane).
// This data, called the content, is determined by the Raft log alone.
//
// # Contract
//
// [Store.Apply] takes the log's entries in order. Its result depends only on the content and the entry,
// so all replicas that have applied the same entries have the same content and the same state hash. A
// record either takes effect completely, or is refused with the name of the check that it failed. A
// refusal means that the command was definitely not executed. Four checks ensure that an effect happens
// once: the fencing token (epoch and term), the entity's version, the idempotency key, and the gapless
// sequence numbers of outgoing events and applied marks.
//
// # Memory and file
//
// The Raft log is the write-ahead log. Apply writes to an in-memory table called the active level. The
// flusher goroutine freezes that level, and writes it to the file together with its Raft index, atomically. A
// read looks in the active level, then in the frozen level, and then in the file. After a crash, the file is
// as the last flush left it, and the log is replayed from the index in the file. Apply never waits for a
// flush, so the caller must limit [Store.UnflushedBytes] when it admits commands.
//
// A flush appends sorted runs, and the flusher merges them in small steps between flushes. If the merges fall far
// behind, flushes wait for them. No read holds the store's lock while it waits for the disk, and Apply fetches what
// its records need beforehand.
//
// A snapshot is a copy of the file. The files of replicas may differ, because the hashes
// cover only the content. [Store.Compact] shrinks a file while Apply continues.
//
// # Splits
//
// A Seal record ends a store: it refuses every later record and read, and its content is final. A
// [Split] divides the content between the files of two children, mostly before the seal.
//
// # Invariants
//
//   - Content and Raft index change together, in one atomic write or by one rename.
//   - Every bucket hash and every counter equals what a recount finds. [Store.Audit] checks that.
//   - The indexes bucket holds exactly the values that the entities' records name.
//   - The outbox holds exactly those events of a lane that are numbered and not acknowledged.
//   - No event sequence and no live idempotency key is used twice, even after the entity's deletion.
//     Versions and lane sequences restart only after a purge.
//
// # Failures
//
// A corrupt file is reported as a [*CorruptionError], and never crashes the process. A full check reads every
// page, compares the content with its hashes, and verifies all checksums. [Open] makes that check,
// unless [Config.QuickOpen] leaves it to [Store.Scrub]. Each read verifies the blocks
// that it uses.
//
// A failed read is a [*ReadError], and a panic that the file does not explain is a [*BugError].
//
// If the file is corrupt or cannot be read or written, or an entry cannot be decoded, the store fails
// ([ErrFailed]). It accepts no more entries, but the data applied so far stays readable. It reports a failure
// of the file through [Config.OnFailure], and an invalid entry as the error of Apply.
//
// # Limits
//
// A long read ([Store.Audit], [Store.Scrub]) keeps the space of the data that it sees from being reused. A key has at
// most 32 KiB, which limits names and idempotency keys. Apply refuses longer ones.
//
// # Internal packages
//
// This package adds locking, flushing and the read API to the following ones, listed from top to bottom:
//
//	machine     validates and applies log entries
//	audit       recounts the content
//	filecopy    compacts or splits a file while it changes
//	shardfile   opens, checks, reads and writes the bbolt file
//	lsm         stores the buckets as sorted runs, and merges them
//	oldlayout   reads the files of formats 1 to 8, for their migration
//	table       encodes and reads the tables of a run
//	ribbon      builds and tests filters
//	extent      stores tables in bbolt, for reads by offset
//	layout      stores and recounts the headers
//	indexstats  counts entities by kind
//	boltcheck   reads bbolt pages without trusting them
//	memtable    holds unflushed writes
//	logentry    decodes log entries
//	codec       encodes keys and values, and hashes them
//	wire        reads and writes protobuf fields
package persistence
