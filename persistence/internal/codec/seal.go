package codec

import (
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// Child describes one of the two shards that replace a parent shard in a split.
type Child struct {
	Shard uint32
	Range sharding.Range
	// Configuration is the child's first Raft configuration.
	Configuration []byte
	// Path and Generation identify the file of one replica of the child. The Seal record does not store them.
	Path       string
	Generation uint64
}

// SealOf returns the record that ends a shard and names its two children.
func SealOf(children [2]Child) *recordv1.Seal {
	seal := &recordv1.Seal{}
	for _, c := range children {
		seal.Children = append(seal.Children, &recordv1.Seal_Child{
			Shard: c.Shard, RangeFirst: c.Range.First, RangeLast: c.Range.Last, Configuration: c.Configuration,
		})
	}
	return seal
}

// ChildrenOf returns the child shards that the Seal record of a split names. The record must name at most
// two.
func ChildrenOf(seal *recordv1.Seal) (children [2]Child) {
	for i, c := range seal.GetChildren() {
		own := sharding.Range{First: c.RangeFirst, Last: c.RangeLast}
		children[i] = Child{Shard: c.Shard, Range: own, Configuration: c.Configuration}
	}
	return children
}

// RangeOf returns the range of entity hashes that a shard file covers.
func RangeOf(header *recordv1.ShardMeta) sharding.Range {
	return sharding.Range{First: header.GetRangeFirst(), Last: header.GetRangeLast()}
}

// Divides reports whether the children are a valid split of the parent shard: they are two shards other than
// the parent, and together cover exactly its hash range, "own".
func Divides(children [2]Child, parent uint32, own sharding.Range) bool {
	low, high := children[0], children[1]
	return low.Shard != high.Shard && low.Shard != parent && high.Shard != parent &&
		low.Range.First == own.First && high.Range.Last == own.Last &&
		own.First <= low.Range.Last && low.Range.Last < own.Last && high.Range.First == low.Range.Last+1
}
