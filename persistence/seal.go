package persistence

import (
	"strconv"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/format"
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
func RangeOf(head *recordv1.ShardMeta) sharding.Range {
	return sharding.Range{First: head.GetRangeFirst(), Last: head.GetRangeLast()}
}

// Range holds the hashes of the shard's entities.
func (s *Store) Range() sharding.Range { return s.cfg.Range }

// Seal is nil until the shard has split. The caller must not change it.
func (s *Store) Seal() *recordv1.Seal { return s.seal.Load() }

// CheckSeal is nil until the shard has split. From then on it is the error with which the store
// refuses every record and read: NOT_EXECUTED, of which [Refused] says "sealed".
func (s *Store) CheckSeal() error {
	if s.Seal() == nil {
		return nil
	}
	shard := strconv.FormatUint(uint64(s.cfg.Shard), 10)
	return entity.Errorf(entity.NotExecuted, "shard %s has been split", shard).With("refused", "sealed").With("shard", shard)
}

// checkReadable refuses a read of a sealed store, because a child may have changed the entity since.
func (s *Store) checkReadable() error {
	if s.cfg.orphan {
		return nil
	}
	return s.CheckSeal()
}

func (s *Store) applySeal(encoded []byte, index, term uint64) error {
	seal := &recordv1.Seal{}
	switch {
	case s.meta.Format < format.Splits:
		return refuse("record", "format %d has no splits", s.meta.Format)
	case proto.Unmarshal(encoded, seal) != nil || len(seal.Children) != 2 || !s.dividedBy(ChildrenOf(seal)):
		return refuse("record", "the seal does not divide the range %v between two new shards", s.cfg.Range)
	}
	seal.Index, seal.Term = index, term
	s.meta.Seal = seal
	s.seal.Store(seal)
	s.recent.wakeAll()
	s.tell()
	return nil
}

// dividedBy reports whether two other shards cover exactly this one's range.
func (s *Store) dividedBy(children [2]Child) bool {
	low, high, own := children[0], children[1], s.cfg.Range
	return low.Shard != high.Shard && low.Shard != s.cfg.Shard && high.Shard != s.cfg.Shard &&
		low.Range.First == own.First && high.Range.Last == own.Last &&
		own.First <= low.Range.Last && low.Range.Last < own.Last && high.Range.First == low.Range.Last+1
}
