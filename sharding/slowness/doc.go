// Package slowness decides whether this node is slow compared with its peers, the nodes with which it shares
// shards. It has no clock, goroutine or network of its own.
//
// Once per [Interval], a node passes its [Vitals] to its [Detector], and sends the resulting message to its
// peers. Each node judges only itself, so the decision needs neither the meta group nor the node's disk.
//
// Three rules keep leaderships from wandering:
//
//   - A node is slow only if a majority is far faster. A peer that is silent does not count as faster.
//   - A node that waits because it does more work than its peers is not slow. The work would follow the
//     leaderships.
//   - A node that has been slow wants no leadership for a time that doubles with each relapse.
package slowness
