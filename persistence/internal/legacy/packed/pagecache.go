package packed

import (
	"reflect"

	"writ/internal/base/platform/system"
	"writ/persistence/internal/legacy/inplace"
)

// keptOutcomes is the number of blocks per key generation that evictOutcomes leaves in the page cache. These
// blocks hold the outcomes of commands. The newest ones are kept, because the next flush appends to the page
// that holds them.
const keptOutcomes = 8

// evictOutcomes drops recently written command outcomes from the page cache, if the file is larger than
// Options.PageCacheBytes. earlier is a previous state of the same file, and outcomes count as recent if they
// were written since then. Outcomes make up most of a file's growth and are read only for retries, so caching
// them would displace entities for no benefit.
func (f *File) evictOutcomes(earlier *File) {
	r := inplace.Reader{DB: f.DB.Bolt}
	defer r.Close()
	if r.FileSize() <= f.options.PageCacheBytes() {
		return
	}
	var blocks [][]byte // collected before any is evicted, because moving a cursor reads pages into the cache
	for _, x := range f.keys.All() {
		var from uint32
		if old := earlier.keys.Index(x.Generation); old != nil {
			from = old.Blocks
		}
		if from != x.Blocks && x.Blocks > keptOutcomes {
			first := max(from, keptOutcomes) - keptOutcomes
			blocks = append(blocks, x.StoredBlocks(r.Idem(), first, x.Blocks-keptOutcomes)...)
		}
	}
	mapping := f.DB.Bolt.Info().Data
	for _, b := range blocks {
		system.Evict(f.DB.Raw, mapping, int64(reflect.ValueOf(b).Pointer()-mapping), int64(len(b)))
	}
}
