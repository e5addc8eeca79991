// Package legacy groups the layouts of the shard files of formats 1 to 8, which change B-trees in place. A store
// keeps writing such a file while its cluster can be rolled back, and then converts it by a compaction.
//
//	plain     formats 1 to 3: one bbolt pair for each record
//	packed    formats 4 to 8: checksummed blocks (block), and indexes of idempotency keys (keyindex)
//	inplace   what the two share: transactions and savepoints
package legacy
