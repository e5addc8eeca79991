package lsm

import (
	"slices"
	"sync"

	"github.com/tidwall/btree"

	"writ/base/syncutil"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
	"writ/persistence/internal/table"
)

// maxSwept limits the extents that one transaction frees. Each may cost a read of the disk.
const maxSwept = 32

// Options configure a file.
type Options struct {
	Sizes Sizes
	Disk  layout.Disk
	Cache *table.Cache
	// PageCacheBytes returns the file size above which new idempotency keys are dropped from the page cache. They
	// are read only for retries, and would displace entities.
	PageCacheBytes func() int64
	// DamagedGarbage is told of damage that has affected no current data.
	DamagedGarbage func(error)
}

// store holds what all versions of an open file share. Unless noted, only the writer uses it.
type store struct {
	Options
	db layout.DB
	// nextID numbers extents and runs.
	nextID uint64
	// sum is the sum of the hashes of all descriptors.
	sum uint64

	// committing is held from the start of a transaction until "latest" matches it.
	committing syncutil.LongMutex

	mu       sync.Mutex // guards the remaining fields
	latest   *version
	pins     map[*version]int
	unpinned sync.Cond
	garbage  []garbage // oldest first
}

// garbage is an extent that the latest version does not use.
type garbage struct {
	extent *extent.Extent
	table  *table.Table // nil for a blob, or if it has never been read
	// since is the number of the first version without it.
	since uint64
}

// File is the content of a shard file as of one write. Readers share it, so each write returns a new one.
//
// One goroutine makes all writes. A reader that is not pinned must end before the write after the next one.
type File struct {
	*store
	version *version
	// headers holds the stored headers of the key generations.
	headers map[uint64]generationHeader
	plan    plan
}

type generationHeader struct {
	layout.KeyCount
	acceptedLast int64
}

// New returns the layout for a file without content.
func New(db layout.DB, options Options) *File {
	return Open(db, &Catalog{version: &version{blobs: &btree.Map[uint64, blob]{}}}, layout.NewMeta(), options)
}

// Open returns the layout of a file whose catalog and headers have been read.
func Open(db layout.DB, c *Catalog, meta *layout.Meta, options Options) *File {
	s := &store{Options: options, db: db, nextID: c.version.nextID, sum: c.sum, latest: c.version, pins: map[*version]int{}}
	s.unpinned.L = &s.mu
	for _, e := range c.garbage {
		s.garbage = append(s.garbage, garbage{extent: e})
	}
	c.version.boundChanges(meta)
	f := &File{store: s, version: c.version, headers: map[uint64]generationHeader{}, plan: planFor(c.version, (*tree).wasteful)}
	for n, count := range meta.Keys() {
		f.headers[n] = generationHeader{count, meta.Generations[n].AcceptedLast}
	}
	return f
}

func (s *store) newID() uint64 {
	s.nextID++
	return s.nextID - 1
}

func (s *store) pin(v *version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pins[v]++
}

func (s *store) unpin(v *version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pins[v]--
	if s.pins[v] == 0 {
		delete(s.pins, v)
		s.unpinned.Broadcast()
	}
}

// pinned reports whether a reader may use an extent. An extent that was written after a long read began is not
// pinned, so such a read never keeps more than the file held then. The caller holds mu.
func (s *store) pinned(g garbage) bool {
	for v := range s.pins {
		if v.number < g.since && g.extent.ID < v.nextID {
			return true
		}
	}
	return false
}

// freeable returns some of the garbage that no reader can reach.
func (s *store) freeable() (list []garbage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.garbage {
		if len(list) < maxSwept && !s.pinned(g) {
			list = append(list, g)
		}
	}
	return list
}

// commit runs one transaction, which makes a version the file's. That may be the latest one again. The transaction
// frees some garbage, and then calls "write". The extents in "dropped" become garbage afterwards.
func (s *store) commit(v *version, dropped []garbage, noSync bool, write func(*extent.Tx) error) (err error) {
	s.committing.Lock()
	defer s.committing.Unlock()
	s.db.Bolt.NoFreelistSync = false // without the list, opening the file would read every extent's first page
	s.db.Bolt.NoSync = noSync || s.db.Throwaway
	freed := s.freeable()
	s.sum, err = extent.Update(s.db.Bolt, s.sum, func(tx *extent.Tx) error {
		for _, g := range freed {
			if err := s.free(tx, g); err != nil {
				return err
			}
		}
		if err := write(tx); err != nil {
			return err
		}
		return layout.PutEntry(tx.Root, CatalogKey, v.encode(s.nextID, tx.Sum))
	})
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if v != s.latest {
		v.nextID = s.nextID
		s.latest = v
	}
	s.garbage = slices.DeleteFunc(s.garbage, func(g garbage) bool { return slices.Contains(freed, g) })
	s.garbage = append(s.garbage, dropped...)
	return nil
}

func (s *store) free(tx *extent.Tx, g garbage) error {
	if damage := tx.ReadHead(g.extent, s.Disk); damage != nil {
		if err := tx.RewriteHead(g.extent, s.db.Raw); err != nil {
			return err
		}
		s.DamagedGarbage(damage)
	}
	if err := tx.Delete(g.extent); err != nil {
		return err
	}
	s.Disk.Evict(g.extent.At, int64(g.extent.Size))
	if g.table != nil {
		s.Cache.Forget(g.table)
	}
	return nil
}

// Sweep frees the space of some data that no reader needs.
func (f *File) Sweep() (*File, error) {
	if all, pinned := f.garbageBytes(); all == pinned {
		return f, nil
	}
	return f, f.commit(f.version, nil, false, func(*extent.Tx) error { return nil })
}

func (s *store) garbageBytes() (all, pinned int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.garbage {
		size := int64(g.extent.Size + extent.HeadSize())
		all += size
		if s.pinned(g) {
			pinned += size
		}
	}
	return all, pinned
}

// Snapshot holds the file's pages as they are now, for a check or a copy of the whole file.
// The bbolt transaction keeps all freed pages from being reused, so it can be
// ended early. The pinned version then protects the extents.
func (f *File) Snapshot() (*layout.Snapshot, error) {
	f.committing.Lock()
	defer f.committing.Unlock()
	tx, err := f.db.Bolt.Begin(false)
	if err != nil {
		return nil, err
	}
	v := f.latest // only a commit changes it
	f.pin(v)
	endTx := func() { _ = tx.Rollback() } // fails only if the transaction has ended
	return &layout.Snapshot{Tx: tx, EndTx: endTx, Close: func() {
		endTx()
		f.unpin(v)
	}}, nil
}

// Keys counts the stored idempotency keys, by generation.
func (f *File) Keys() map[uint64]layout.KeyCount {
	keys := make(map[uint64]layout.KeyCount, len(f.headers))
	for n, header := range f.headers {
		keys[n] = header.KeyCount
	}
	return keys
}

// Runs returns the number of runs in a bucket, or in a generation of codec.IdemBucket.
func (f *File) Runs(b codec.Bucket, generation uint64) int {
	if t := f.version.tree(treeID{b, generation}); t != nil {
		return len(t.runs)
	}
	return 0
}

// tableOverhead is the approximate memory that describes one table.
const tableOverhead = 384

// Status describes the file's resources and its deferred work.
func (f *File) Status() layout.Status {
	garbage, pinned := f.garbageBytes()
	return layout.Status{
		Garbage:    garbage >= f.Sizes.sweep,
		MergeBytes: f.plan.dueBytes,
		Behind:     f.plan.behind,
		Congested:  f.plan.congested,
		Obsolete:   garbage + f.plan.wasteBytes,
		Pinned:     pinned,
		Memory:     f.Cache.Bytes() + int64(f.plan.tables+f.version.blobs.Len())*tableOverhead,
	}
}

// Close waits until no reader is pinned.
func (s *store) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.pins) > 0 {
		s.unpinned.Wait()
	}
	for t := range s.latest.trees() { // the cache may outlive the file
		for _, r := range t.runs {
			for _, stored := range r.tables {
				s.Cache.Forget(stored)
			}
		}
	}
	for _, g := range s.garbage {
		if g.table != nil {
			s.Cache.Forget(g.table)
		}
	}
}
