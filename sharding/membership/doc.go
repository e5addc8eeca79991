// Package membership uses gossip to track which nodes are alive, where they listen, and which of them leads
// each shard. It wraps memberlist in [Gossip], and is the only package that imports that library.
//
// Gossip is a failure detector without a quorum, so it can be wrong in both directions for a while. Nothing
// is decided by it: leader hints only save a hop, and all decisions are made in Raft groups.
//
// The package follows these rules:
//
//   - Every node keeps trying to rejoin its seeds and all members that it has lost, so a
//     partition heals on whichever side the seeds are. It also retries unresolvable names.
//   - Members of another cluster with the same name are refused, and listed by
//     [Gossip.ForeignNodes]. A node without a cluster is admitted, so that it can find one.
//   - A node's metadata must fit into 512 bytes, or Start and SetClusterID fail.
//   - Only one process may use a node name. If there are two, the later one fails through
//     [Gossip.Failed]. Wait for [Gossip.Settled] before acting under the node's name.
//
// The cluster name is sent in clear text and does not authenticate a node. Set a key to keep foreign nodes
// out.
package membership
