// Package replica replicates the results of commands with Raft. It runs the groups of one
// node: one for each shard of which the node holds a replica, and the meta group. Package
// actors proposes the records, and package persistence stores them once they are committed.
//
// A [Host] owns what the groups share: one event loop, one log store (a pebble database),
// the connections to other nodes, and the directory of shard files. A [Replica] is one
// shard's group. Its state machine is a persistence.Store, and its snapshot is the shard
// file itself. A [Leadership] lets its holder propose records for one term, and [Meta] is
// the meta group. Package consensus makes the Raft decisions; this package supplies it with
// time, disk and network.
//
// # The path of a record
//
//   - leadership.go: an elected replica gets a Leadership once its TermStart is applied.
//   - batcher.go: the Leadership packs waiting records into one log entry.
//   - loop.go: one goroutine steps the cores of all groups. Another writes their entries and
//     votes with one sync (internal/raftlog), while internal/transport sends their messages.
//   - rounds.go: a busy node proposes the entries of its shards together. A congested one also syncs them
//     together with those of its peers (sharedsync.go).
//   - deferral.go: work that a commit does not depend on is done later, in batches. That work is sending
//     entries to the followers outside the fastest majority (roundtrips.go), and applying entries on followers.
//   - apply.go: one goroutine per group applies committed entries and answers their proposers.
//   - trim.go truncates the log, but keeps what backups and followers that are catching up
//     still need. A follower that is behind the start of the log gets a copy of the shard
//     file (snapshotfiles.go, snapshot.go), at a rate that spares the commits (snapshotpace.go).
//   - lag.go and measurements.go measure how far replicas are behind, and how fast the node is.
//
// # Splits
//
// After [Host.SetSplits], each replica of a shard copies its file into two, one for each child. The leader
// then seals the shard (split.go). Every replica that applies the seal starts the children from those
// files, and [Host.Retire] deletes the parent (children.go).
//
// # Invariants
//
//   - Nothing is acknowledged before a majority has it in a synced log. The shard file is
//     written later. The log is never truncated beyond the index that the file has reached,
//     so a crash costs only a replay.
//   - A replica id (node, incarnation, generation) never votes after it has lost state. A
//     replica whose data looks lost or corrupt is quarantined: it answers nobody, and a
//     replica with a new generation replaces it. Corruption of the shared log or of the meta
//     replica affects the whole node: see [LogCorruptionError]. A data directory whose log or
//     meta directory has disappeared is refused, because their disks may not be mounted.
//   - A node stops if a peer shows that its data directory is an older copy (rollback.go). If the copy has voted,
//     replicas may have entries that their leaders lack. They keep those, and are emptied (diverged.go).
//   - A Leadership keeps the term of the log entry that carried its TermStart. Apply refuses
//     its records under any other term.
//   - Raft messages reach only the replica that they are meant for. Every connection opens
//     with a handshake that names the cluster and both incarnations, and every message names
//     the shard, the epoch and both generations.
//
// # Failures
//
// A Raft core panics when it cannot continue, and by default pebble exits the process when a commit
// fails. Neither may take the node down. Instead, the replica is marked failed, stops sending and
// loses its leadership; if the shared log has failed, all replicas of the node do. A
// goroutine that uses a failed log is ended with runtime.Goexit, so its deferred calls run.
// A failed log store may leave goroutines blocked inside pebble, and only a restart
// recovers from it.
//
// A proposal has one of three results: nil (committed and applied), model.NotExecuted (it
// never will be), or model.OutcomeUnknown.
package replica
