package keyindex

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sort"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/ribbon"
)

// A run is an immutable, sorted list of entries. Each entry holds the hash of an idempotency key, and the
// number of the block that stores the key's outcome. Every flush adds one run to a key generation, and runs
// of similar size are merged (merge.go).
//
// A run is divided into segments. Each has a filter that, like a Bloom filter, rules out most absent keys
// (package ribbon). If a shard holds one day's worth of key generations, one new key in 250 is a false positive in
// at least one filter. The segment's second, independent filter then rules the key out. That filter is not
// kept in memory, but costs only one page read, where the segment itself would cost four.
//
// The runs differ between replicas, because they depend on when a replica flushed. The state hash, by which
// replicas are compared, therefore covers the keys but not the runs.
const (
	entrySize = 8 + 4
	// segmentEntries is the number of entries in a full segment. It is chosen so that the filters of two
	// segments fill one page of the file.
	segmentEntries = 960
	// bandEntries is the number of hashes in each band of a filter.
	bandEntries = 60
)

func secondProbeOf(hash uint64) ribbon.Probe { return ribbon.ProbeOf(^hash) }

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

func (s segment) filter(probeOf func(hash uint64) ribbon.Probe) ribbon.Filter {
	return ribbon.Build(s.len(), bandEntries, func(i int) ribbon.Probe { return probeOf(s.at(i).hash) })
}

// blocks finds the entries with first ≤ hash ≤ last, and appends their block numbers to the given slice.
func (s segment) blocks(to []uint32, first, last uint64) []uint32 {
	from := sort.Search(s.len(), func(i int) bool { return s.at(i).hash >= first })
	for i := from; i < s.len() && s.at(i).hash <= last; i++ {
		to = append(to, s.at(i).block)
	}
	return to
}

// KeyHash returns the hash under which runs index a key. Its upper 32 bits depend only on the entity,
// so that the keys of one entity are adjacent in a run.
func KeyHash(tuple []byte) uint64 {
	return entityHash(tuple[:codec.NameSize(tuple)]) | xxhash.Sum64(tuple)>>32
}

// entityHash returns the upper 32 bits of KeyHash, which depend only on the entity. They are the lower 32
// bits of the hash of the entity's name, shifted up. The upper bits of the name's hash would be a poor
// choice: they select the shard, and so vary less among the entities of one shard.
func entityHash(name []byte) uint64 { return xxhash.Sum64(name) << 32 }

// run is the in-memory part of a run, a sorted index of idempotency keys. Its entries stay in the file.
type run struct {
	id      uint32
	entries int
	fences  []uint64 // the first hash of each segment
	// filters are loaded on first use, so that opening a file costs nothing per key.
	filters []atomic.Pointer[cachedFilter]
	cached  atomic.Int64 // total size of the loaded filters
}

// cachedFilter holds the Bloom-like filter of one segment of a run. It is an array, because a slice would add
// a CPU cache miss for every run that a lookup searches. The fixed size wastes little memory, since only the
// last segment of a run has a smaller filter.
type cachedFilter [(segmentEntries/bandEntries + 1) * ribbon.BandBytes]byte

// readRun loads the run with the given id. It reads only the run's fencesPart, which holds the number of
// entries followed by the first hash of each segment.
func readRun(p parts, id uint32) *run {
	b := p.get(fencesPart, id, 0)
	r := &run{id: id, entries: int(binary.BigEndian.Uint64(b))}
	for b = b[8:]; len(b) > 0; b = b[8:] {
		r.fences = append(r.fences, binary.BigEndian.Uint64(b))
	}
	r.filters = make([]atomic.Pointer[cachedFilter], len(r.fences))
	return r
}

// firstSegment returns the first segment that can hold the given hash or a higher one.
func (r *run) firstSegment(hash uint64) int {
	// Guess the segment from the hash, to narrow the search. The guess is usually close, because hashes are
	// spread evenly unless a few entities have most keys.
	from, to := 0, len(r.fences)
	guess := int(hash >> 32 * uint64(to) >> 32)
	if low, high := max(guess-2, 0), min(guess+2, to-1); low < high && r.fences[low] < hash && hash <= r.fences[high] {
		from, to = low, high
	}
	i, _ := slices.BinarySearch(r.fences[from:to], hash)
	return max(from+i-1, 0)
}

// lookUp searches segment n of a run for an idempotency key, and returns its KeyRecord or nil. It compares
// the whole tuple (the entity's name and the key), not only the hash, because a hash collision must not
// replay the outcome of another key.
func (p parts) lookUp(run, n uint32, hash uint64, tuple []byte) (record []byte) {
	if !ribbon.Filter(p.get(secondFilterPart, run, n)).MayHold(secondProbeOf(hash)) {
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
