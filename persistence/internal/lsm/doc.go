// Package lsm is the layout of shard files: log-structured merge trees inside one bbolt file.
//
// Each bucket is a tree, and so is each generation of idempotency keys. A tree is a list of sorted runs, and a key's
// entry in the newest run that has one counts. A run is a list of tables (package table) with disjoint key ranges.
// Large values lie in blobs, and tables only refer to them. Tables and blobs are extents (package extent), so they
// are written once and read by offset.
//
// The file changes in three ways, each of which ends with one bbolt transaction:
//
//   - A flush adds a run to each tree that has changes, and stores the shard's header (flush.go).
//   - A merge step moves the next few megabytes of some runs into one run, and drops the entries that newer ones
//     have replaced (merge.go, policy.go).
//   - A sweep frees the extents that no reader can reach any more. Flushes and merges also sweep a little (store.go).
//
// Every transaction also stores the catalog, which lists the runs (catalog.go). An extent that the catalog does not
// lead to is garbage. A crash therefore needs no recovery: the next sweep frees what was written in vain.
//
// Like bbolt, this package panics if the file is corrupt. Callers must recover.
package lsm
