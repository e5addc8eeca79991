package codec

import (
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Child describes one of the two shards that take over from a sealed one.
type Child struct {
	Shard uint32
	Range sharding.Range
	// Configuration is its first Raft configuration.
	Configuration []byte
	// Path and Generation are those of one replica's file. A seal does not hold them.
	Path       string
	Generation uint64
}

// SealOf is the record that ends a shard in favor of two children.
func SealOf(children [2]Child) *recordv1.Seal {
	seal := &recordv1.Seal{}
	for _, c := range children {
		seal.Children = append(seal.Children, &recordv1.Seal_Child{
			Shard: c.Shard, RangeFirst: c.Range.First, RangeLast: c.Range.Last, Configuration: c.Configuration,
		})
	}
	return seal
}

// ChildrenOf reads a seal that Apply has accepted.
func ChildrenOf(seal *recordv1.Seal) (children [2]Child) {
	for i, c := range seal.GetChildren() {
		children[i] = Child{Shard: c.Shard, Range: sharding.Range{First: c.RangeFirst, Last: c.RangeLast}, Configuration: c.Configuration}
	}
	return children
}

// RangeOf holds the hashes of the entities in a shard file.
func RangeOf(header *recordv1.ShardMeta) sharding.Range {
	return sharding.Range{First: header.GetRangeFirst(), Last: header.GetRangeLast()}
}

// Divides reports whether the children are two other shards that cover exactly the parent's range.
func Divides(children [2]Child, parent uint32, own sharding.Range) bool {
	low, high := children[0], children[1]
	return low.Shard != high.Shard && low.Shard != parent && high.Shard != parent &&
		low.Range.First == own.First && high.Range.Last == own.Last &&
		own.First <= low.Range.Last && low.Range.Last < own.Last && high.Range.First == low.Range.Last+1
}
