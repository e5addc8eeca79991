// Package shardmap reads the shard map from the meta state, and defines the error with which a
// shard that has split refuses every call.
package shardmap

import (
	"cmp"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

// Tree returns the sharding.Tree that maps a cluster's shard numbers to hash ranges, parents and children. It
// is zero until the shards have been assigned to nodes.
func Tree(s *nodev1.MetaState) sharding.Tree {
	return sharding.Tree(cmp.Or(s.GetInitialShards(), uint32(len(s.GetShards()))))
}

// Of returns the shard map of a meta state, or the zero Map until the shards are placed. The map contains the
// parent of a split until the split has finished, even if the parent is already sealed.
func Of(s *nodev1.MetaState) (sharding.Map, error) {
	if len(s.GetShards()) == 0 {
		return sharding.Map{}, nil
	}
	shards := make([]uint32, len(s.GetShards()))
	for i, p := range s.GetShards() {
		shards[i] = p.GetShard()
	}
	return sharding.NewMap(uint32(Tree(s)), shards)
}

// HasSplit reports whether a shard has split, which means that m lists its descendants instead of the shard.
func HasSplit(m sharding.Map, shard uint32) bool {
	if m.Len() == 0 || shard > sharding.MaxNumber {
		return false
	}
	// Find the shard that now owns the first hash of this shard's range. If that owner has a higher shard
	// number, it is a descendant, because children have higher numbers than their parent.
	return m.LocateHash(m.Tree().Range(shard).First) > shard
}

// Owns reports whether an entity is in a shard's range. The range depends only on the shard's number, so the
// result is correct even if the tree comes from an outdated map.
func Owns(t sharding.Tree, shard uint32, ref model.Ref) bool {
	return shard <= sharding.MaxNumber && t.At(t.Depth(shard), sharding.Hash(ref)) == shard
}
