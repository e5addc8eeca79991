// Package verify recounts the shards that a node leads: effects against keys in each store,
// the replicas' content against each other, and each end of a lane against the other one.
// What it finds it counts, logs and keeps until it is gone. It never repairs: a repair would
// hide what has gone wrong.
//
// In the background it takes a slice of the lanes in each round, uses at most some two parts
// in a hundred of one core, and leaves shards alone that have not changed since they were
// found sound. [Auditor.Order] does the same work at once and in full.
package verify
