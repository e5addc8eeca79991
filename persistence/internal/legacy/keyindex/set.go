package keyindex

import (
	"cmp"
	"slices"
	"sync/atomic"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/memtable"
	"writ/persistence/internal/ribbon"
	recordv1 "writ/proto/writ/record/v1"
)

// Set holds the indexes of all key generations in a packed file, as of one flush. Each flush creates a new
// Set.
type Set struct {
	indexes []*Index // in ascending order of generation
	filters *filterCache
	// knownAbsent caches the hashes of idempotency keys that were looked up and are known to be in no run.
	// That makes a second lookup cheap, and a leader looks each new key up twice: before it executes the
	// command, and in Apply. A full lookup checks the filter of every run, at the cost of one CPU cache miss
	// each.
	knownAbsent [256]atomic.Uint64
}

// filterCache tracks how much memory a store's cached filters use, and holds their limit. A filter lets a
// lookup rule out that part of a run contains a key.
type filterCache struct {
	limit func() int64
	bytes atomic.Int64
}

// NewSet returns an empty Set. The function filterBytes returns how much memory the Set may use to cache
// filters, which let a lookup skip the runs that do not contain a key.
func NewSet(filterBytes func() int64) *Set { return &Set{filters: &filterCache{limit: filterBytes}} }

// Empty returns an empty Set that shares the memory limit for filters with s.
func (s *Set) Empty() *Set { return &Set{filters: s.filters} }

// Load adds a stored generation to a Set that is not in use yet. Generations must be added in
// ascending order.
func (s *Set) Load(idem *boltcheck.Bucket, generation uint64, header *recordv1.Generation) {
	x := &Index{Generation: generation, Keys: header.Keys, Hash: header.Hash, Blocks: header.Blocks, replacedRuns: header.Merged}
	p := partsOf(idem, generation)
	for _, id := range header.Runs {
		x.runs = append(x.runs, readRun(p, id))
	}
	s.indexes = append(s.indexes, x)
}

// All returns the indexes in ascending order of generation.
func (s *Set) All() []*Index { return s.indexes }

func (s *Set) position(generation uint64) (int, bool) {
	return slices.BinarySearchFunc(s.indexes, generation, func(x *Index, n uint64) int {
		return cmp.Compare(x.Generation, n)
	})
}

// Index returns the index of a generation, or nil if the file holds none of its keys.
func (s *Set) Index(generation uint64) *Index {
	if i, ok := s.position(generation); ok {
		return s.indexes[i]
	}
	return nil
}

// Write appends the idempotency keys in the given memtable level, which is being flushed, to their key
// generations in the file, and merges runs. It drops the generations up to and including the number
// "expired".
//
// Write returns a new Set, which replaces s once the transaction has committed. It also returns the indexes
// that have changed. The caller must store their headers.
func (s *Set) Write(idem *boltcheck.Bucket, level *memtable.Level, expired uint64) (next *Set, changed []*Index, err error) {
	next = s.Empty()
	next.indexes = slices.DeleteFunc(slices.Clone(s.indexes), func(x *Index) bool { return x.Generation <= expired })
	for _, n := range level.Generations() {
		if i, ok := next.position(n); !ok && n > expired {
			next.indexes = slices.Insert(next.indexes, i, &Index{Generation: n})
		}
	}
	// A generation that gets no more keys has its runs merged one last time. Do that for at most one
	// generation per flush.
	mayFinish := len(level.Generations()) > 0
	for i, x := range next.indexes {
		grows := slices.Contains(level.Generations(), x.Generation)
		from := len(x.runs)
		if !grows && mayFinish {
			from = finished().from(x.runs, 0)
			mayFinish = from == len(x.runs)
		}
		if !grows && from == len(x.runs) && len(x.replacedRuns) == 0 {
			continue
		}
		x = new(*x)
		next.indexes[i], changed = x, append(changed, x)
		if err := x.write(idem, level, from); err != nil {
			return nil, nil, err
		}
	}
	return next, changed, nil
}

// FilterBytes returns the size of the filters that are in memory.
func (s *Set) FilterBytes() int64 { return s.filters.bytes.Load() }

// TrimFilters enforces the memory limit for the runs' cached lookup filters, by evicting those of the oldest
// key generations. It also recomputes the memory in use, so that the filters of runs that no longer exist
// stop counting.
func (s *Set) TrimFilters() {
	kept, limit := int64(0), s.filters.limit()
	for _, x := range slices.Backward(s.indexes) {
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
	s.filters.bytes.Store(kept)
}

// filter returns the filter of segment n of a run, which can rule out that the segment contains a key. It
// caches the filter if the Set's memory limit allows.
func (s *Set) filter(idem func() *boltcheck.Bucket, x *Index, r *run, n int) ribbon.Filter {
	if cached := r.filters[n].Load(); cached != nil {
		return cached[:ribbon.Size(min(segmentEntries, r.entries-n*segmentEntries), bandEntries)]
	}
	stored, cache := partsOf(idem(), x.Generation).get(filterPart, r.id, uint32(n)), s.filters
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

// candidate is a segment that may contain the idempotency key that Set.Find is looking for, because the key's
// hash lies in the segment's range. A segment is a piece of a sorted run of key hashes.
type candidate struct {
	index  *Index
	run, n uint32
	filter ribbon.Filter
}

// Find returns the encoded KeyRecord of an idempotency key, or nil. The tuple is the encoded entity name,
// command type and key. Find ignores generations whose number is below oldestGeneration. openBucket returns
// the file's bucket of idempotency keys; Find calls it only if the filters in memory cannot rule the key out.
func (s *Set) Find(openBucket func() *boltcheck.Bucket, oldestGeneration uint64, tuple []byte) []byte {
	hash := KeyHash(tuple)
	miss := &s.knownAbsent[hash%uint64(len(s.knownAbsent))]
	if hash != 0 && miss.Load() == hash {
		return nil
	}
	probe, nowhere := ribbon.ProbeOf(hash), true
	candidates := make([]candidate, 0, 32)
	for _, x := range slices.Backward(s.indexes) {
		if x.Generation < oldestGeneration {
			nowhere = false
			break
		}
		for _, r := range x.runs {
			for n := r.firstSegment(hash); n < len(r.fences) && r.fences[n] <= hash; n++ {
				candidates = append(candidates, candidate{x, r.id, uint32(n), s.filter(openBucket, x, r, n)})
			}
		}
	}
	for _, c := range candidates {
		if !c.filter.MayHold(probe) {
			continue
		}
		nowhere = false
		if record := partsOf(openBucket(), c.index.Generation).lookUp(c.run, c.n, hash, tuple); record != nil {
			return record
		}
	}
	if nowhere {
		miss.Store(hash)
	}
	return nil
}
