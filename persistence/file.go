package persistence

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"writ/internal/format"
	"writ/internal/platform/durable"
	"writ/internal/platform/system"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	fileMode = 0o600
	// mapSize is the least address space that a file has to grow in: see mapFor.
	mapSize = 16 << (30 * (^uint(0) >> 63)) // 16 GiB on 64 bit
	// lockTimeout bounds the wait for a file that another process has open, and
	// lockPause is the time between two tries.
	lockTimeout = time.Second
	lockPause   = 20 * time.Millisecond
	// ascendingFill is how full pages are left in buckets that grow at their end.
	ascendingFill = 0.9
)

// Keys of the bucket meta.
const (
	metaBucket       = 0 // its number in bucketNames
	headKey          = "head"
	generationPrefix = "generation/"
	// packedKey is there if the file is packed.
	packedKey = "packed"
)

// tempSuffix marks a shard file that is not complete yet.
const tempSuffix = ".new"

// shardFile is an open shard file as of one flush. Readers share it, so a flush makes a new one.
type shardFile struct {
	db *bolt.DB
	// raw is db's file, for long reads that must not fill the page cache.
	raw    *os.File
	mapped int
	// closing is closed to end long reads of db, which closing it waits for.
	closing chan struct{}

	// packed: the file holds blocks and runs (blocks.go, runs.go), not plain pairs (plain.go).
	packed bool
	// empty: the file is plain and holds nothing. Nobody looks into it, so the next flush can
	// make it a packed one.
	empty   bool
	keys    []*keyIndex // of a packed file, by generation
	filters *filterCache
	misses  *misses // of these keys
	views   *viewPool
	// written is the size of the pages that the last flush wrote.
	written int64
	// tally counts what is written, in the target of a compaction only.
	tally *tally
}

func (f *shardFile) close() error {
	select {
	case <-f.closing:
	default:
		close(f.closing)
	}
	f.views.drain()
	return f.db.Close()
}

func findIndex(indexes []*keyIndex, generation uint64) (int, bool) {
	return slices.BinarySearchFunc(indexes, generation, func(x *keyIndex, n uint64) int { return cmp.Compare(x.generation, n) })
}

// index is what the file holds of a generation, nil if it is plain or holds nothing of it.
func (f *shardFile) index(generation uint64) *keyIndex {
	if i, ok := findIndex(f.keys, generation); ok {
		return f.keys[i]
	}
	return nil
}

func holdsNothing(head *recordv1.ShardMeta) bool {
	return head.GetCounters().GetChanges() == 0 && !slices.ContainsFunc(head.Hashes, func(h uint64) bool { return h != 0 })
}

var errInUse = errors.New("file is in use by another process")

// openBolt opens an existing file for writing. The check runs on the locked file
// before bbolt looks at it. Every commit is fsynced: a bbolt file written without
// it does not survive a power cut, whatever log stands beside it.
func openBolt(path string, check func(*os.File) error) (*shardFile, error) {
	f := &shardFile{mapped: mapFor(path), closing: make(chan struct{}), misses: &misses{}, views: &viewPool{}}
	options := &bolt.Options{
		Timeout:         lockTimeout,
		NoFreelistSync:  true,                   // each flush decides; without a stored list, opening scans the file
		FreelistType:    bolt.FreelistArrayType, // reuses the lowest pages, so the busy ones fit the page cache
		InitialMmapSize: f.mapped,
		OpenFile: func(path string, _ int, _ os.FileMode) (_ *os.File, err error) {
			f.raw, err = openChecked(path, check)
			return f.raw, err
		},
	}
	return f, guard(path, func() (err error) {
		if f.db, err = bolt.Open(path, fileMode, options); err == nil {
			// The file ends where its pages end, so that a cut is always noticed.
			f.db.AllocSize = 0
		}
		return err
	})
}

// mapFor is the size of a file's memory map. It costs no memory.
func mapFor(path string) int {
	info, err := os.Stat(path)
	if err != nil || info.Size() > math.MaxInt>>16 { // opening tells of the one; 32 bits have no space to spare
		return mapSize
	}
	return mapSize + 4*int(info.Size()>>30<<30)
}

// growMap opens a packed file again with a larger map when it has grown well into its own.
// bbolt would map it again for each further GiB, each time waiting for all long reads while
// it holds up Apply. Here long reads are ended, and begin again.
func (s *Store) growMap() error {
	if !s.file.packed || mapFor(s.cfg.Path) <= 2*s.file.mapped {
		return nil
	}
	close(s.file.closing)
	s.scans.Lock()
	defer s.scans.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := guard(s.cfg.Path, s.file.close); err != nil {
		return err
	}
	opened, err := openBolt(s.cfg.Path, func(*os.File) error { return nil })
	if err != nil {
		return err
	}
	next := *s.file
	next.db, next.raw, next.mapped, next.closing, next.views = opened.db, opened.raw, opened.mapped, opened.closing, opened.views
	s.file = &next
	return nil
}

// openChecked opens the file, locks it as bbolt will do again, and checks it.
func openChecked(path string, check func(*os.File) error) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR, fileMode)
	if err != nil {
		return nil, err
	}
	if err = lock(f); err == nil {
		err = check(f)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// lock takes the file for this process, waiting a little for another one to end.
func lock(f *os.File) error {
	for waited := time.Duration(0); ; waited += lockPause {
		taken, err := system.TryLock(f)
		switch {
		case taken:
			return nil
		case err != nil:
			return fmt.Errorf("lock: %w", err)
		case waited >= lockTimeout:
			return errInUse
		}
		<-time.After(lockPause)
	}
}

// createFile makes a new file that holds nothing but its head. It appears under
// its name complete and on disk, or not at all.
func createFile(path string, head *recordv1.ShardMeta) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s: %w", path, os.ErrExist)
	}
	temp := path + tempSuffix
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	db, err := bolt.Open(temp, fileMode, &bolt.Options{Timeout: lockTimeout, NoFreelistSync: true})
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range bucketNames[:1+len(bucketsOf(format.Base))] {
			if _, err := tx.CreateBucket([]byte(name)); err != nil {
				return err
			}
		}
		return putHead(tx, head)
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	if err = os.Rename(temp, path); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

func putHead(tx *bolt.Tx, head *recordv1.ShardMeta) error {
	return putSummed(tx, []byte(headKey), head)
}

func generationKey(n uint64) []byte { return appendNumber([]byte(generationPrefix), n) }
