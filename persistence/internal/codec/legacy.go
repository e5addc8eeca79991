package codec

import "writ/base/format/former"

// BucketsOf returns the buckets that exist in the format f. A shard's header has hashes only for these
// buckets, so that a newer version of Writ, which knows more buckets, writes the same header as an older one.
func BucketsOf(f uint32) []Bucket {
	if f < former.Catalog {
		return Buckets[:ParkedBucket]
	}
	if f < former.Purge {
		return Buckets[:IndexesBucket]
	}
	if f < former.FinishedApart {
		return Buckets[:PurgeBucket]
	}
	return Buckets[:]
}
