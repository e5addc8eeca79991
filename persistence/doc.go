// Package persistence is the store of one shard: the entities' states, the
// idempotency keys with their outcomes, the outbox, and the applied marks (the
// consumer offset of each incoming lane). Its content is a function of the Raft
// log.
//
// # Contract
//
// [Store.Apply] takes the log's entries in order. It depends only on the
// content and the entry, so all replicas that have applied the same entries
// have the same content, and the same state hash. A record takes effect as a
// whole, or is refused with the name of the check it failed, which is a
// definite "not executed". These checks make an effect happen once: the fencing
// token (epoch, term), the entity's version, the idempotency key, and the
// gapless sequence numbers of outbox rows and applied marks.
//
// # Memory and file
//
// The Raft log is the write-ahead log. Apply changes an overlay in memory: an
// active level and, during a flush, a frozen one. A level finds keys by hash, and
// sorts them only for scans and the flush (memtable.go). The flusher goroutine
// writes the frozen level and its Raft index in one synced bbolt transaction. Reads
// see the levels over the file. After a crash the file is as the last flush
// left it, and the log is applied again from the index in it. Apply never waits
// for a flush: the caller bounds [Store.UnflushedBytes] at admission.
//
// The file has the buckets meta, state, idem, outbox, applied, lanes, timers,
// parked, tables, indexes, purge and stats; keys.go describes their keys.
// Idempotency keys have one bucket per generation, a slice of log time, so that
// forgetting them drops whole buckets. A snapshot is a copy of the file.
//
// From format 4 on the file is packed. Pairs are stored in small checksummed
// blocks (blocks.go). Outcomes are appended (outcomes.go) and indexed by sorted
// runs with stored filters (runs.go). Older formats store plain pairs
// (plain.go). Replicas may differ in layout: hashes cover the content only, and
// [Store.Compact] converts or shrinks a file while Apply goes on.
//
// # Splits
//
// A Seal record ends a store (seal.go): it refuses every later record and
// read, and its content no longer changes. A [Halving] divides the content
// between the files of two children, mostly before the seal (halve.go).
//
// # Invariants
//
//   - Content and index change in one transaction, or by one rename.
//   - Every hash is the sum over what is in its bucket, and every counter is
//     what a recount finds; [Store.Audit] counts.
//   - The bucket indexes holds exactly the values that the entities' records
//     name.
//   - A lane's rows are exactly those that are numbered and not confirmed.
//   - No event sequence and no live idempotency key is ever used twice, even
//     after the entity's deletion. Versions and lane sequences begin again only
//     after a purge (purge.go).
//
// # Failures
//
// A corrupt file is reported as a [*Damage]. A full check reads every page,
// compares the content with its hashes, and the headers with their checksums
// (sum.go). [Open] makes that check, unless [Config.QuickOpen] leaves it to
// [Store.Scrub]. Each read of a packed file verifies the blocks that it uses.
// Corruption never crashes the process: reads return a *Damage.
//
// If the file is damaged or cannot be written, or an entry cannot be decoded,
// the store has failed ([ErrFailed]). It accepts no more entries, and what was
// applied stays readable. It reports a failure of the file through
// [Config.OnFailure], and one of an entry as Apply's error.
//
// # Limits
//
// A checksum does not show that the disk has lost a whole write and returns an
// older, valid page. Only a full check finds that. A long read ([Store.Audit],
// [Store.Scrub]) keeps pages of the file from being reused. A key is at most 32
// KiB, which bounds names and idempotency keys; Apply refuses longer ones.
package persistence
