// Package replica runs the Raft groups of one node: one group for each shard
// that the node holds a replica of, and the meta group.
//
// A [Host] owns what the groups of a node share: one loop, one log store (a pebble
// database), the connections to other nodes, and the directory of shard files. A
// [Replica] is one shard's group: its state machine is a persistence.Store, and its
// snapshot is the shard file itself. A [Leadership] is the right to lead a shard, and
// [Meta] is the meta group. What Raft decides is in package consensus; this package
// gives it time, disk and network.
//
// # The way of a record
//
//   - leadership.go: the replica that consensus has elected gets a leadership, once its
//     TermStart is applied.
//   - batcher.go: the leadership packs waiting records into one entry.
//   - loop.go: one goroutine steps the cores of all groups. Another writes their
//     entries and votes with one sync (grouplog.go, logstore.go), while link.go
//     carries their messages.
//   - apply.go: one goroutine for each group applies what is committed, and answers.
//   - trim.go shortens the log; a follower that is behind its beginning gets a copy of
//     the file (copies.go, snapshot.go).
//
// # Invariants
//
//   - Nothing is acknowledged before a majority has it in a synced log. The
//     shard file follows behind; the log is never trimmed above the index that
//     the file stands for, so a crash loses no more than a replay.
//   - A replica id (node, incarnation, generation) votes only with the memory it
//     has voted with before. Whatever looks like lost or damaged memory puts the
//     replica in quarantine: it answers nobody, and is replaced by a replica
//     with a new generation. What is lost or damaged of the shared log, or of the
//     meta replica, is lost for the whole node: [LogCorruptionError]. A directory that has no
//     log or no meta directory any more is refused: their disks may not be mounted.
//   - A leadership has one term for its whole life: the term of the log entry that
//     carried its TermStart. Apply refuses its records under any other term.
//   - Raft messages reach exactly the replica they are meant for: every
//     connection opens with a handshake that names the cluster and both disks, and
//     every message names shard, epoch and both generations.
//
// # Failures
//
// A core panics when it cannot go on, and pebble ends the process when a commit
// fails. Neither may take the node down: the replica, or all replicas of the node if
// it is the shared log, are marked failed, fall silent and lose their leaderships. A
// goroutine that meets a failed log is ended by runtime.Goexit; its deferred calls
// run. A failed log store may leave goroutines behind that wait inside pebble;
// only a new process recovers from it.
//
// A proposal's answer is one of three: nil (committed and applied),
// entity.NotExecuted (it never will be), entity.OutcomeUnknown.
package replica
