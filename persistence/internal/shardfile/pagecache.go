package shardfile

import (
	"reflect"

	"writ/internal/platform/system"
)

// keptOutcomes is the number of a generation's last outcome blocks that stay in the page cache,
// because the next flush appends to their page.
const keptOutcomes = 8

// EvictOutcomes drops from the page cache the outcomes that were written since an earlier state of the file,
// which is given as "before". It does so only if the file is larger than cacheBytes. Outcomes make up most of
// a file's growth, and only a retry reads one, so they would displace entities for no benefit.
func (f *File) EvictOutcomes(before *File, cacheBytes int64) {
	v := NewView(f, nil, nil)
	defer v.Close()
	v.open()
	if v.tx.Size() <= cacheBytes {
		return
	}
	var blocks [][]byte // collected first, because moving a cursor reads pages
	for _, x := range f.keys.All() {
		var from uint32
		if old := before.keys.Index(x.Generation); old != nil {
			from = old.Blocks
		}
		if from != x.Blocks && x.Blocks > keptOutcomes {
			first := max(from, keptOutcomes) - keptOutcomes
			blocks = append(blocks, x.StoredBlocks(v.idem(), first, x.Blocks-keptOutcomes)...)
		}
	}
	mapping := f.db.Info().Data
	for _, b := range blocks {
		system.Evict(f.raw, mapping, int64(reflect.ValueOf(b).Pointer()-mapping), int64(len(b)))
	}
}
