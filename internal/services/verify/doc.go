// Package verify is the consistency check behind "writ audit". For each shard that a node leads, it
// compares effects with idempotency keys, the replicas with each other, and the two ends of each lane.
// The leader of the first shard also compares the cluster's totals of events.
// It counts, logs and keeps each finding until it disappears. It never repairs anything, because that
// would hide the cause.
//
// In the background it compares the replicas of a shard every few seconds, which reads nothing from the disk. A small
// shard is also recounted then, and some of its lanes are checked. A large shard is recounted only after a scrub, and
// its lanes are checked slowly. Shards that have not changed are skipped. [Auditor.AuditNow] runs a full check at once.
package verify
