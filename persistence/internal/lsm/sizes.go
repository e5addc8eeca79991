package lsm

// Sizes holds the sizes that shape a file. They are not a part of its format, so they may change between two opens.
type Sizes struct {
	// extent is the size of a full table or blob. It is also about what one step of a merge writes.
	extent int
	// block is the size of a data block. keyBlock replaces it for idempotency keys, which only a retry reads, and which
	// compress better in larger blocks.
	block, keyBlock int
	// maxInline is the size of the largest value in a table. A scan reads the values in blobs out of order, and for
	// smaller ones that would cost more than their merges.
	maxInline int
	// smallRuns is the total size up to which a flush merges a tree's newest runs into its own. Otherwise a quiet shard
	// would need a merge for every few flushes.
	smallRuns int64
	// sweep is the size of garbage that is worth a transaction of its own. Less waits for the next write.
	sweep int64
}

// SizesFor returns the sizes that go with extents of the given size. The comments show them for the usual 2 MiB. Tests
// use far smaller ones, so that a little data already needs many tables and merges.
func SizesFor(extent int) Sizes {
	return Sizes{
		extent:    extent,
		block:     max(extent/512, 64),  // 4 KiB
		keyBlock:  max(extent/128, 64),  // 16 KiB
		maxInline: max(extent/128, 128), // 16 KiB
		smallRuns: int64(extent / 128),  // 16 KiB
		sweep:     int64(extent / 2),    // 1 MiB
	}
}
