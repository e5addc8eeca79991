// Package sharding computes which shard an entity belongs to, and which nodes should hold each shard. It is
// pure arithmetic, without I/O, clocks, randomness or state.
//
// Every entity has a 64-bit hash of its tenant, kind and id. A shard owns a contiguous range of hashes, and
// the ranges of a cluster cover every hash exactly once. Ranges are used instead of remainders so that a
// shard can split without moving the entities of other shards. [Map] finds the shard of an entity; [Locate]
// is correct only for a cluster whose shards have never split.
//
// Stored files and logs depend on [Hash] and on the boundaries of the ranges, so neither may ever change.
// Golden tests enforce that.
package sharding
