package lsm

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/tidwall/btree"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/table"
)

// CatalogKey is the entry of the meta bucket that holds the catalog, and identifies this layout.
//
// The catalog lists the trees and their runs. Each table's descriptor names its run, so a transaction rewrites only
// this short list. All numbers are uvarints, and a key is preceded by its size:
//
//	catalog   next ID, sum of the descriptors' hashes, trees
//	tree      bucket (plus 64 if the runs have summaries), generation, obsolete bytes, number of runs, runs
//	run       ID, size, inputs, from, perhaps a summary
//	summary   last change, 1 if the filters hold index values
//	table     0, run, end of the data, of the index and of the filter, first key, last key
//	blob      1, bucket, generation, size, used bytes, saved bytes unless they are 0
const CatalogKey = "runs"

const (
	tableDescriptor = 0
	blobDescriptor  = 1
)

var errCatalog = errors.New("the catalog of runs is invalid")

func appendNumbers(to []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		to = binary.AppendUvarint(to, n)
	}
	return to
}

// decoder reads numbers and keys. It panics if they are malformed.
type decoder []byte

func (d *decoder) number() uint64 {
	number, n := binary.Uvarint(*d)
	if n <= 0 {
		panic(errCatalog)
	}
	*d = (*d)[n:]
	return number
}

func (d *decoder) atMost(limit uint64) uint64 {
	n := d.number()
	if n > limit {
		panic(errCatalog)
	}
	return n
}

func (d *decoder) size() int64 { return int64(d.atMost(math.MaxInt64 / 16)) }

func (d *decoder) key() string {
	size := d.size()
	key := string((*d)[:size:len(*d)])
	*d = (*d)[size:]
	return key
}

func (d *decoder) treeID() treeID {
	return treeID{codec.Bucket(d.atMost(uint64(codec.BucketCount))), d.number()}
}

// tree reads a tree up to its number of runs.
func (d *decoder) tree() *tree {
	marked := d.number()
	bucket := marked &^ summarizedTree
	if bucket > uint64(codec.BucketCount) {
		panic(errCatalog)
	}
	return &tree{id: treeID{codec.Bucket(bucket), d.number()}, summarized: marked != bucket, obsolete: d.size(), gaps: &gaps{}}
}

func (v *version) encode(nextID, sum uint64) []byte {
	b := appendNumbers(nil, nextID, sum)
	for t := range v.trees() {
		bucket := uint64(t.id.bucket)
		if t.summarized {
			bucket += summarizedTree
		}
		b = appendNumbers(b, bucket, t.id.generation, uint64(t.obsolete), uint64(len(t.runs)))
		for _, r := range t.runs {
			b = codec.AppendPart(appendNumbers(b, r.id, uint64(r.size), uint64(r.inputs)), r.from)
			if t.summarized {
				b = r.summary.append(b)
			}
		}
	}
	return b
}

func describeTable(t *table.Table, runID uint64) []byte {
	b := appendNumbers(nil, tableDescriptor, runID, uint64(t.IndexAt), uint64(t.FilterAt), uint64(t.Size))
	return codec.AppendPart(codec.AppendPart(b, t.First), t.Last)
}

func (b blob) describe() []byte {
	descriptor := appendNumbers(nil, blobDescriptor, uint64(b.tree.bucket), b.tree.generation, uint64(b.size), uint64(b.used))
	if b.saved == 0 {
		return descriptor
	}
	return appendNumbers(descriptor, uint64(b.saved))
}

// Catalog describes what a file holds.
type Catalog struct {
	version  *version
	sum      uint64
	garbage  []*extent.Extent
	pageSize int
}

// ReadCatalog decodes the catalog of a file, and checks it against the file's pages. It reads no table or blob.
func ReadCatalog(file *boltcheck.File, encoded []byte) (*Catalog, error) {
	d := decoder(encoded)
	v := &version{nextID: d.number(), blobs: &btree.Map[uint64, blob]{}}
	c := &Catalog{version: v, sum: d.number(), pageSize: file.PageSize()}
	runs := map[uint64]*run{}
	for len(d) > 0 {
		t := d.tree()
		for left := d.number(); left > 0; left-- {
			r := &run{id: d.number(), size: d.size(), inputs: int(d.atMost(left - 1)), from: d.key()}
			if t.summarized {
				r.summary = d.summary()
			}
			t.runs = append(t.runs, r)
			runs[r.id] = r
		}
		v.put(t)
	}
	extents, err := extent.List(file, c.sum)
	if err != nil {
		return nil, err
	}
	for _, e := range extents {
		if !c.attach(e, runs) {
			c.garbage = append(c.garbage, e.Extent)
		}
	}
	for _, r := range runs {
		if len(r.tables) == 0 && r.inputs == 0 {
			return nil, errCatalog
		}
	}
	return c, nil
}

// attach adds an extent to its run or tree, and reports whether it is still in use. A run's tables must be attached in
// the order of their IDs, which is also that of their keys.
func (c *Catalog) attach(e extent.Listed, runs map[uint64]*run) bool {
	d := decoder(e.Descriptor)
	if e.ID >= c.version.nextID {
		panic(errCatalog)
	}
	if d.atMost(blobDescriptor) == blobDescriptor {
		b := blob{extent: e.Extent, tree: d.treeID(), size: d.size(), used: d.size()}
		t := c.version.tree(b.tree)
		if t == nil || b.used == 0 {
			return false
		}
		if len(d) > 0 {
			b.saved = d.size()
		}
		t.blobSaved += b.saved
		t.blobUsed += b.used
		t.blobWaste += b.size - b.used
		c.version.blobs.Set(e.ID, b)
		return true
	}
	r := runs[d.number()]
	offset := func() int { return int(d.atMost(uint64(e.Size))) }
	t := &table.Table{Extent: e.Extent, IndexAt: offset(), FilterAt: offset(), Size: offset(), First: d.key(), Last: d.key()}
	if r == nil || t.Last < r.from {
		return false
	}
	if n := len(r.tables); n > 0 && r.tables[n-1].Last >= t.First {
		panic(errCatalog)
	}
	r.append(t)
	return true
}
