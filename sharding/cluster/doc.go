// Package cluster forms a cluster and manages it: which nodes belong to it, which node holds which replica,
// and the steps that move replicas there. It reaches the meta group, the local replicas, gossip and other
// nodes through small interfaces. Package sharding computes the placement.
//
// A node uses these parts, in this order:
//
//   - [Identity] stores the node's name, incarnation and cluster, and locks the data directory.
//   - [Formation] brings the node into a new or an existing cluster.
//   - [Registrar] keeps the node's entry in the meta group's registry current.
//   - [Controller] maintains the registry, the placement and the meta group's members. It acts
//     only on the meta group's leader.
//   - [Reconciler] opens and drops the node's replicas to match the placement. For each shard that
//     the node leads, it also changes the Raft group's members.
//   - [Agent] runs the last three.
//
// # Formation
//
// Every initial node is given the same list of names. The first node of the sorted list asks all others
// whether they belong to a cluster. If none does, it generates a cluster id, and asks each node to promise,
// on disk, to form that cluster with that list. When all have promised, it stores the set of servers and
// bootstraps the meta group. A promise is never withdrawn. The following therefore holds under any
// partitions, restarts and wiped disks:
//
//   - One list never produces two clusters.
//   - Empty nodes never overrule a node that has data. If any listed node, or any node in gossip,
//     belongs to a formed cluster, the empty nodes join that cluster as new incarnations.
//   - A node that cannot proceed says which nodes it is waiting for, and why.
//
// # Placement
//
// The placement is the desired state, and a group's committed configuration is the actual one. The controller
// changes the placement with sharding.Steps, and limits the number of moving shards on each node. A shard's
// leader then changes its group one step at a time: it adds a learner, waits until the learner has caught up,
// promotes it, and removes the unwanted replica. A node drops a replica only when the leader's committed
// configuration no longer includes it. Until then the node reopens the replica at every start, because the
// group may need its vote.
//
// A replica is identified by a node, an incarnation and a generation, and never returns once it has been
// replaced. A new incarnation of a known name replaces the old one, and the old one is refused if it
// reappears.
//
// Gossip alone never removes a node. A node counts as dead only if, for the whole grace period, gossip has
// not seen it and it has not answered a call.
//
// A node that is slow (see package slowness) hands over its leaderships without any change of the placement.
// The new leaders return them once the node's report allows it.
//
// # Splits
//
// A split is an entry in the meta state that moves from QUEUED through PREPARING to SEALING. It starts when
// the shard's Raft group matches its placement and none of its nodes is running another split. From then on,
// the shard's placement is frozen.
//
// The controller sets SEALING when the replicas have written the children's files. Until then, a
// cancellation only deletes the entry. Afterwards the split cannot be cancelled, so no cancellation can race
// with the seal. The replicas seal the parent and start the children without the meta group. When both
// children have leaders, one change of the meta state replaces the parent with them, and the nodes drop the
// parent.
//
// # Failures
//
// Every step is computed from the current observation and is safe to repeat. After a crash between two steps,
// the next leader simply continues. An error is logged when it first appears or changes, and the State
// methods report it.
package cluster
