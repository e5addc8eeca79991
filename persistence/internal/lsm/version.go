package lsm

import (
	"cmp"
	"iter"
	"slices"
	"sort"

	"github.com/tidwall/btree"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/table"
)

// version is the set of trees after one transaction. It does not change once readers can see it, and neither do its
// trees and runs. Later versions share those that they leave as they are.
type version struct {
	// number counts the versions since the file was opened.
	number uint64
	// nextID is higher than the ID of every extent in the version.
	nextID uint64
	// buckets has no tree for codec.IdemBucket, whose trees are in "generations", in ascending order. The tree of
	// codec.MetaBucket holds the statistics. A tree without runs is left out.
	buckets     [codec.BucketCount + 1]*tree
	generations []*tree
	blobs       *btree.Map[uint64, blob]
}

type treeID struct {
	bucket     codec.Bucket
	generation uint64 // 0 outside of codec.IdemBucket
}

// tree holds the pairs of a bucket, or of a key generation.
type tree struct {
	id   treeID
	runs []*run // oldest first
	// obsolete is the size of the tombstones, and of the entries that newer ones have replaced. Like run.size, it
	// counts whole keys and values, wherever and however they are stored.
	obsolete int64
	// blobUsed is the stored size of the values in the tree's blobs that entries refer to, and blobWaste that of the others.
	blobUsed, blobWaste int64
	// blobSaved is the sum of blob.saved.
	blobSaved int64
	// settled is true for a key generation that no longer receives keys.
	settled bool
	// summarized is true if the catalog stores the summaries of the runs.
	summarized bool
	gaps       *gaps
}

// run is a sorted list of entries.
type run struct {
	id     uint64
	tables []*table.Table
	// size counts the keys and values of the entries, and stored the bytes of the tables.
	size, stored int64
	summary

	// A merge in progress consists of its output, which is followed by its inputs. The output holds all of their keys
	// below some bound, and the inputs only count from there on. So the tree is complete after every step.

	// inputs is the number of runs that are being merged into this one.
	inputs int
	// from is that bound, in an input.
	from string
}

func (v *version) findGeneration(n uint64) (int, bool) {
	return slices.BinarySearchFunc(v.generations, n, func(t *tree, n uint64) int { return cmp.Compare(t.id.generation, n) })
}

// tree returns a tree, or nil if it has no runs.
func (v *version) tree(id treeID) *tree {
	if id.bucket != codec.IdemBucket {
		return v.buckets[id.bucket]
	}
	if i, ok := v.findGeneration(id.generation); ok {
		return v.generations[i]
	}
	return nil
}

func (v *version) trees() iter.Seq[*tree] {
	return func(yield func(*tree) bool) {
		for _, t := range slices.Concat(v.buckets[:], v.generations) {
			if t != nil && !yield(t) {
				return
			}
		}
	}
}

// successor returns a copy that the caller can change.
func (v *version) successor() *version {
	next := *v
	next.number++
	next.generations = slices.Clone(v.generations)
	next.blobs = v.blobs.Copy()
	return &next
}

// edit returns a copy of a tree, or a new one, that the caller can change and pass to put.
func (v *version) edit(id treeID) *tree {
	old := v.tree(id)
	if old == nil {
		return &tree{id: id, gaps: &gaps{}}
	}
	t := *old
	t.runs = slices.Clone(old.runs)
	return &t
}

// put adds or replaces a tree, or removes it if it has no runs.
func (v *version) put(t *tree) {
	if t.id.bucket != codec.IdemBucket {
		v.buckets[t.id.bucket] = t
		if len(t.runs) == 0 {
			v.buckets[t.id.bucket] = nil
		}
		return
	}
	i, ok := v.findGeneration(t.id.generation)
	if ok {
		v.generations = slices.Delete(v.generations, i, i+1)
	}
	if len(t.runs) > 0 {
		v.generations = slices.Insert(v.generations, i, t)
	}
}

// sizes returns the sums of run.size and run.stored.
func (t *tree) sizes() (size, stored int64) {
	for _, r := range t.runs {
		size += r.size
		stored += r.stored
	}
	return size, stored
}

// find returns the position of the first table whose last key is at or after a key.
func (r *run) find(key string) int {
	return sort.Search(len(r.tables), func(i int) bool { return r.tables[i].Last >= key })
}

// tableOf returns the only table that can hold a key, or nil.
func (r *run) tableOf(key string) *table.Table {
	if i := r.find(key); i < len(r.tables) && r.tables[i].First <= key && r.from <= key {
		return r.tables[i]
	}
	return nil
}

func (r *run) append(t *table.Table) {
	r.tables = append(r.tables, t) // earlier versions of the run do not see beyond their own length
	r.stored += int64(t.Size)
}

// format returns the format of the tree's tables.
func (id treeID) format(sizes Sizes) table.Format {
	if id.bucket == codec.IdemBucket {
		return table.Format{BlockSize: sizes.keyBlock, Group: id.group}
	}
	return table.Format{BlockSize: sizes.block, Group: id.group}
}

// group returns the size of the entity name at the start of a key, in the buckets that are searched by entity. In an
// index, a group is the entries with one value.
func (id treeID) group(key string) int {
	switch id.bucket { //nolint:exhaustive // the others have no groups
	case codec.OutboxBucket, codec.AppliedBucket, codec.LanesBucket, codec.TimersBucket, codec.FinishedBucket, codec.ParkedBucket, codec.TablesBucket:
		return nameSize(key)
	case codec.IndexesBucket:
		return codec.ValuePrefixSize(key)
	}
	return 0
}

// nameSize returns the size of the entity name at the start of a key or a prefix, or 0 if there is no whole name.
func nameSize(key string) int {
	if key == "" || key[:1] == codec.TimerDuePrefix {
		return 0
	}
	rest := key
	for range 3 {
		var err error
		if _, rest, err = codec.CutPart(rest); err != nil {
			return 0
		}
	}
	return len(key) - len(rest)
}
