package sharding

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"
	"slices"

	"writ/base/model"
)

// MaxNumber is the highest shard number. Gossip's leader hints allow 20 bits for it.
const MaxNumber = 1<<20 - 1

// Tree defines the numbering of shards. The value of a Tree, n, is the number of shards that the cluster began
// with, and must not be zero. The children of shard s are 2s+n and 2s+n+1, and each owns half of the hash
// range of s. A shard's number therefore determines its range and its ancestors, whether or not the shard
// exists.
type Tree uint32

// Depth is the number of splits that lead to a shard: 0 for an initial one.
func (t Tree) Depth(shard uint32) int { return bits.Len32(shard/uint32(t)+1) - 1 }

// Range returns the range of hashes that a shard owns.
func (t Tree) Range(shard uint32) Range {
	cells := uint32(t) << t.Depth(shard)
	return cell(shard+uint32(t)-cells, cells)
}

// Children are the two shards that replace a shard when it splits.
func (t Tree) Children(shard uint32) (low, high uint32) {
	low = 2*shard + uint32(t)
	return low, low + 1
}

// CanSplit reports whether the numbers of a shard's children would be within [MaxNumber].
func (t Tree) CanSplit(shard uint32) bool {
	_, high := t.Children(shard)
	return shard <= MaxNumber && high <= MaxNumber
}

// Parent returns the shard whose split created the given one. It returns false for an initial shard.
func (t Tree) Parent(shard uint32) (uint32, bool) {
	if shard < uint32(t) {
		return 0, false
	}
	return (shard - uint32(t)) / 2, true
}

// Covers reports whether the second shard is the same as the first, or descends from it.
func (t Tree) Covers(ancestor, shard uint32) bool {
	down := t.Depth(shard) - t.Depth(ancestor)
	return down >= 0 && (shard+uint32(t))>>down == ancestor+uint32(t)
}

// At returns the shard that owns a hash, among the shards that are the given number of splits away from an
// initial shard.
func (t Tree) At(depth int, hash uint64) uint32 {
	cells := uint32(t) << depth
	return cells - uint32(t) + locate(cells, hash)
}

// Map is an immutable snapshot of a cluster's shards, whose ranges cover every hash once. The zero Map has no
// shards, and represents a cluster that has not formed.
//
// A Map is used only for routing. It may be out of date, so a shard checks each entity against its own range.
type Map struct {
	tree Tree
	// shards lists the shards in the order of their ranges, and lastHashes holds the last hash of
	// each range.
	shards     []uint32
	lastHashes []uint64
}

// Unsplit is the map of a cluster whose n shards have never split.
func Unsplit(n uint32) Map {
	m := Map{tree: Tree(n), shards: make([]uint32, n), lastHashes: make([]uint64, n)}
	for i := range n {
		m.shards[i], m.lastHashes[i] = i, cell(i, n).Last
	}
	return m
}

// NewMap returns the map of the given shards, which may be in any order. The parameter "initial" is the
// number of shards that the cluster began with. NewMap fails unless the shards' ranges cover every hash
// exactly once.
func NewMap(initial uint32, shards []uint32) (Map, error) {
	if initial == 0 || len(shards) == 0 {
		return Map{}, fmt.Errorf("a cluster needs shards, but this one began with %d and has %d", initial, len(shards))
	}
	if highest := max(initial-1, slices.Max(shards)); highest > MaxNumber {
		return Map{}, fmt.Errorf("shard number %d is above the maximum of %d", highest, MaxNumber)
	}
	t := Tree(initial)
	m := Map{tree: t, shards: slices.Clone(shards), lastHashes: make([]uint64, len(shards))}
	slices.SortFunc(m.shards, func(a, b uint32) int {
		return cmp.Or(cmp.Compare(t.Range(a).First, t.Range(b).First), cmp.Compare(a, b))
	})
	var next uint64
	for i, shard := range m.shards {
		r := t.Range(shard)
		if i > 0 && r.First <= m.lastHashes[i-1] {
			return Map{}, fmt.Errorf("shards %d and %d overlap", m.shards[i-1], shard)
		}
		if r.First > next {
			return Map{}, fmt.Errorf("no shard owns the hashes %s", Range{First: next, Last: r.First - 1})
		}
		m.lastHashes[i], next = r.Last, r.Last+1
	}
	if next != 0 {
		return Map{}, fmt.Errorf("no shard owns the hashes %s", Range{First: next, Last: math.MaxUint64})
	}
	return m, nil
}

// Tree returns the numbering of the map's shards. Its value is the cluster's initial number of shards.
func (m Map) Tree() Tree { return m.tree }

// Len is the number of shards.
func (m Map) Len() int { return len(m.shards) }

// Shards lists the shards in the order of their ranges. The caller must not change the slice.
func (m Map) Shards() []uint32 { return slices.Clip(m.shards) }

// Index returns the position of a shard in [Map.Shards], and false if the map does not have the shard.
func (m Map) Index(shard uint32) (int, bool) {
	if m.Len() == 0 || shard > MaxNumber {
		return 0, false
	}
	i := m.position(m.tree.Range(shard).First)
	return i, m.shards[i] == shard
}

// Has reports whether a shard is one of the map's.
func (m Map) Has(shard uint32) bool {
	_, ok := m.Index(shard)
	return ok
}

// Locate is the shard that owns an entity. It is 0 in the zero Map.
func (m Map) Locate(ref model.Ref) uint32 { return m.LocateHash(Hash(ref)) }

// LocateHash is the shard that owns a hash. It is 0 in the zero Map.
func (m Map) LocateHash(hash uint64) uint32 {
	if m.Len() == 0 {
		return 0
	}
	return m.shards[m.position(hash)]
}

func (m Map) position(hash uint64) int {
	i, _ := slices.BinarySearch(m.lastHashes, hash)
	return i
}

// Depth returns the greatest number of splits that lie between an initial shard and any shard in the map.
func (m Map) Depth() int {
	if m.Len() == 0 {
		return 0
	}
	return m.tree.Depth(slices.Max(m.shards))
}

// Split returns a map in which a shard is replaced by its children. It returns m unchanged if m does not have
// the shard, or if the shard cannot split.
func (m Map) Split(shard uint32) Map {
	i, ok := m.Index(shard)
	if !ok || !m.tree.CanSplit(shard) {
		return m
	}
	low, high := m.tree.Children(shard)
	return Map{
		tree:       m.tree,
		shards:     slices.Concat(m.shards[:i], []uint32{low, high}, m.shards[i+1:]),
		lastHashes: slices.Concat(m.lastHashes[:i], []uint64{m.tree.Range(low).Last}, m.lastHashes[i:]),
	}
}
