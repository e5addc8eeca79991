package persistence

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	recordv1 "writ/proto/writ/record/v1"
)

// A run is an immutable, sorted list of (hash of a key, block of its outcome). Each flush adds
// one to a generation, and runs of similar size are merged (runmerge.go). A run is cut into
// segments, each with a filter (ribbon.go), so that a new key is rarely looked up in the file. With
// a day of generations, one new key in 250 still passes a filter. A second, independent filter,
// which is not kept in memory, then rules it out with one page read where the segment takes four.
//
// Runs depend on when a replica flushed. The state hash covers the keys, never the runs.
const (
	entrySize = 8 + 4
	// segmentEntries makes two filters fill a page.
	segmentEntries = 960
)

type runEntry struct {
	hash  uint64
	block uint32
}

func compareEntries(a, b runEntry) int {
	return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.block, b.block))
}

// segment is a list of encoded entries.
type segment []byte

func (s segment) len() int { return len(s) / entrySize }

func (s segment) at(i int) runEntry {
	e := s[i*entrySize:]
	return runEntry{binary.BigEndian.Uint64(e), binary.BigEndian.Uint32(e[8:])}
}

func (s segment) with(e runEntry) segment {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(s, e.hash), e.block)
}

// blocks appends the blocks of the entries with first ≤ hash ≤ last.
func (s segment) blocks(to []uint32, first, last uint64) []uint32 {
	for i := sort.Search(s.len(), func(i int) bool { return s.at(i).hash >= first }); i < s.len() && s.at(i).hash <= last; i++ {
		to = append(to, s.at(i).block)
	}
	return to
}

// keyHash begins with the hash of the entity, so that an entity's keys stand together in a run.
func keyHash(tuple []byte) uint64 {
	return entityHash(tuple[:nameSize(tuple)]) | xxhash.Sum64(tuple)>>32
}

// entityHash takes the low half: the high one chooses the shard, and varies less within it.
func entityHash(name []byte) uint64 { return xxhash.Sum64(name) << 32 }

// run is what is known of a run without reading the file.
type run struct {
	id      uint32
	entries int
	fences  []uint64 // the first hash of each segment
	// filters are read at their first use, so that opening a file costs nothing per key.
	filters []atomic.Pointer[cachedFilter]
	cached  atomic.Int64 // bytes of them
}

// cachedFilter has room for the filter of a full segment, which all but a run's last one are. A
// slice would cost each lookup another cache miss per run.
type cachedFilter [maxBands * bandBytes]byte

// readRun decodes a run's fences, which follow its number of entries.
func readRun(p parts, id uint32) *run {
	b := p.get(fencesPart, id, 0)
	r := &run{id: id, entries: int(binary.BigEndian.Uint64(b))}
	for b = b[8:]; len(b) > 0; b = b[8:] {
		r.fences = append(r.fences, binary.BigEndian.Uint64(b))
	}
	r.filters = make([]atomic.Pointer[cachedFilter], len(r.fences))
	return r
}

// firstSegment is the first segment that can hold a hash or a higher one.
func (r *run) firstSegment(hash uint64) int {
	// Hashes are spread evenly unless a few entities have most keys, so a guess is usually close.
	from, to := 0, len(r.fences)
	guess := int(hash >> 32 * uint64(to) >> 32)
	if low, high := max(guess-2, 0), min(guess+2, to-1); low < high && r.fences[low] < hash && hash <= r.fences[high] {
		from, to = low, high
	}
	i, _ := slices.BinarySearch(r.fences[from:to], hash)
	return max(from+i-1, 0)
}

// keyIndex is what a packed file holds of one generation. It does not change once a reader
// can see it.
type keyIndex struct {
	generation uint64
	keys, hash uint64
	blocks     uint32
	runs       []*run // oldest first
	// merged runs stay in the file for one more flush: until this index is published,
	// readers of the one before may look for them.
	merged []uint32
}

func (x *keyIndex) head(acceptedLast int64) *recordv1.Generation {
	head := &recordv1.Generation{Keys: x.keys, Hash: x.hash, AcceptedLast: acceptedLast, Blocks: x.blocks, Merged: x.merged}
	for _, r := range x.runs {
		head.Runs = append(head.Runs, r.id)
	}
	return head
}

// filterCache bounds the filters that a store keeps in memory.
type filterCache struct {
	limit func() int64
	bytes atomic.Int64
}

// recount forgets the filters of runs that are gone, and those of the oldest runs if the limit
// has fallen.
func (c *filterCache) recount(indexes []*keyIndex) {
	kept, limit := int64(0), c.limit()
	for _, x := range slices.Backward(indexes) {
		for _, r := range x.runs {
			if kept+r.cached.Load() > limit {
				for i := range r.filters {
					r.filters[i].Store(nil)
				}
				r.cached.Store(0)
			}
			kept += r.cached.Load()
		}
	}
	c.bytes.Store(kept)
}

func (v *view) parts(x *keyIndex) parts { return partsOf(v.bucket(idemBucket), x.generation) }

func (v *view) filter(x *keyIndex, r *run, n int) ribbon {
	if cached := r.filters[n].Load(); cached != nil {
		return cached[:filterSize(min(segmentEntries, r.entries-n*segmentEntries))]
	}
	stored, cache := v.parts(x).get(filterPart, r.id, uint32(n)), v.file.filters
	if size := int64(len(cachedFilter{})); cache.bytes.Load()+size <= cache.limit() {
		cached := new(cachedFilter)
		copy(cached[:], stored)
		if r.filters[n].CompareAndSwap(nil, cached) {
			r.cached.Add(size)
			cache.bytes.Add(size)
		}
	}
	return stored
}

// misses remembers hashes that no filter of a file holds. A leader looks each new key up twice,
// before it decides and in Apply, and each lookup costs a cache miss per run.
type misses [256]atomic.Uint64

func (m *misses) slot(hash uint64) *atomic.Uint64 { return &m[hash%uint64(len(m))] }

// candidate is a segment whose range of hashes includes the one that is looked for.
type candidate struct {
	index  *keyIndex
	run, n uint32
	filter ribbon
}

// storedKey looks for the KeyRecord of a tuple in a packed file, from a generation on.
func (v *view) storedKey(oldest uint64, tuple []byte) []byte {
	hash := keyHash(tuple)
	miss := v.file.misses.slot(hash)
	if hash != 0 && miss.Load() == hash {
		return nil
	}
	probe, nowhere := probeOf(hash), true
	candidates := make([]candidate, 0, 32)
	for _, x := range slices.Backward(v.file.keys) {
		if x.generation < oldest {
			nowhere = false
			break
		}
		for _, r := range x.runs {
			for n := r.firstSegment(hash); n < len(r.fences) && r.fences[n] <= hash; n++ {
				candidates = append(candidates, candidate{x, r.id, uint32(n), v.filter(x, r, n)})
			}
		}
	}
	for _, c := range candidates {
		if !c.filter.mayHold(probe) {
			continue
		}
		nowhere = false
		if record := v.parts(c.index).lookUp(c.run, c.n, hash, tuple); record != nil {
			return record
		}
	}
	if nowhere {
		miss.Store(hash)
	}
	return nil
}

// lookUp compares whole tuples: a hash that matches by chance must not replay another key.
func (p parts) lookUp(run, n uint32, hash uint64, tuple []byte) (record []byte) {
	if !ribbon(p.get(secondFilterPart, run, n)).mayHold(secondProbeOf(hash)) {
		return nil
	}
	for _, block := range segment(p.get(segmentPart, run, n)).blocks(nil, hash, hash) {
		p.outcomes(block, func(stored, value []byte) bool {
			if bytes.Equal(stored, tuple) {
				record = value
			}
			return record == nil
		})
	}
	return record
}

// storedKeysOf visits the KeyRecords of one entity in a generation, newest block first. It is
// false if the visitor has stopped it.
func (v *view) storedKeysOf(x *keyIndex, name []byte, visit func(record []byte) bool) bool {
	first, p, more := entityHash(name), v.parts(x), true
	last := first | (1<<32 - 1)
	for _, r := range slices.Backward(x.runs) {
		var blocks []uint32
		for n := r.firstSegment(first); n < len(r.fences) && r.fences[n] <= last; n++ {
			blocks = segment(p.get(segmentPart, r.id, uint32(n))).blocks(blocks, first, last)
		}
		slices.Sort(blocks)
		for _, block := range slices.Backward(slices.Compact(blocks)) {
			p.outcomes(block, func(tuple, record []byte) bool {
				more = !bytes.HasPrefix(tuple, name) || visit(record)
				return more
			})
			if !more {
				return false
			}
		}
	}
	return true
}
