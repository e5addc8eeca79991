// Package sim runs a whole cluster in one process under virtual time
// (testing/synctest): the real actors runtime, the real stores of every node with
// their files, the real Raft core (persistence/consensus) and the example domain.
//
// Modelled are the network, the disks, and what persistence/replica does around the
// core. Messages are late, lost, doubled and reordered, links cut one way or both. Logs
// are trimmed, replicas are replaced by empty ones, and one that is too far behind gets
// the leader's shard file. A power cut leaves of a log what was synced and some of the
// writes behind that, and of a shard file the last flush or one cut off in the middle.
// Where the model stands for code of persistence/replica (sync, TermStart, log floor) it
// obeys that code's mutants.
//
// Shards split: the stores are halved and sealed by the real code, while the meta state
// and the start of the children are modelled.
//
// TestSeeds demands safety under random faults, and progress once they have ended.
// TestProgressDuringFaults holds one fault in place and demands progress while it lasts,
// with the real choice of paths (internal/api/mesh).
//
// All choices of the world come from a seed; a failing seed is printed with the hash of its history, and SIM_SEED=n
// runs it alone. A few seeds in a thousand have a second history: two messages for one entity become runnable at the
// same instant, and Go's scheduler picks their order.
package sim
