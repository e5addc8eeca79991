// Package shardfile reads, writes and checks the bbolt file of one shard.
//
// The file has the buckets that package codec describes, a meta bucket with the header, and a stats
// bucket. From format 4 on the file is packed: pairs are stored in checksummed blocks (package block),
// and idempotency keys in sorted runs (package keyindex). Older formats store plain pairs (legacy.go).
//
// From format 5 on, the file also has buckets for the chunks of large values, and garbage (sweep.go).
//
// A [File] is an immutable handle to the file as of one flush, and [File.Write] returns the next one. A
// [View] reads a File together with the unflushed changes in memory (the levels of package memtable). A
// [Scan] keeps a view unchanged for a long read. Reads panic if the file is corrupt, so they must run inside
// [Guard].
package shardfile

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	bolt "go.etcd.io/bbolt"

	"writ/internal/base/format"
	"writ/internal/base/platform/durable"
	"writ/internal/base/platform/system"
	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/keyindex"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	fileMode = 0o600
	// minMapSize is the smallest memory map of a file. See mapFor.
	minMapSize = 16 << (30 * (^uint(0) >> 63)) // 16 GiB on 64-bit systems
	// lockTimeout limits the wait for a file that another process has open, and lockPause is the
	// delay between two attempts to lock it.
	lockTimeout = time.Second
	lockPause   = 20 * time.Millisecond
	// ascendingFill is the fill factor of pages in buckets whose keys are written in ascending order.
	ascendingFill = 0.9

	// TempSuffix is appended to the name of a shard file that is not complete yet.
	TempSuffix = ".new"
)

// The stats bucket of a packed file holds the entity counts for each tenant and kind (see package
// indexstats).
const (
	statsName = "stats"
	statsSeed = 1 << 7
)

// File is an open shard file as of one flush. Readers share it, so a write returns a new File.
type File struct {
	path string
	db   *bolt.DB
	// raw is the operating system's file that db has open. A Scan uses it to avoid filling the page cache.
	raw *os.File
	// MapSize is the size of the memory map.
	MapSize int
	// The channel "closing" is closed to stop every long-running read (see Scan). Otherwise db.Close would
	// have to wait for those reads to finish.
	closing chan struct{}

	packed bool
	// empty is true if the file has the old, plain layout and holds no data. Readers skip such a file, so the
	// next flush can safely switch it to the packed layout.
	empty bool
	keys  *keyindex.Set
	views *viewPool
	// The next two fields are copies of Format and ExpiredGeneration in the file's header.
	format  uint32
	expired uint64
	// garbage is true if the file holds data that Sweep has yet to delete: expired idempotency keys, or the
	// chunks (pieces) of discarded large values.
	garbage   bool
	savepoint *savepointLock
	// written is the size of the pages that the last flush wrote.
	written int64
	// rewritten is an upper bound on the size of the pages that were written since db was opened, and are still
	// in use.
	rewritten int64
}

// Packed reports whether the file has the layout of format 4 and later: checksummed blocks and sorted runs of
// idempotency keys, instead of plain key-value pairs.
func (f *File) Packed() bool { return f.packed }

// NeedsPacking reports whether the file holds data in the old, plain layout. Such a file can be packed only
// by copying it, as a compaction does.
func (f *File) NeedsPacking() bool { return !f.packed && !f.empty }

// Keys returns the index of the file's idempotency keys. It is empty for a plain file.
func (f *File) Keys() *keyindex.Set { return f.keys }

// Written returns the total size in bytes of the pages that the last flush wrote.
func (f *File) Written() int64 { return f.written }

// DB returns the open bbolt database. Successive File values share it until the file is reopened.
func (f *File) DB() *bolt.DB { return f.db }

// Close ends all long reads, waits for the readers, and closes the file.
func (f *File) Close() error {
	f.EndScans()
	f.views.drain()
	return Guard(f.path, f.db.Close)
}

// EndScans makes every [Scan] of the file end with [ErrReopened] at its next step.
func (f *File) EndScans() {
	select {
	case <-f.closing:
	default:
		close(f.closing)
	}
}

// Rename moves a file that no reader uses yet. The caller must sync the directory.
func (f *File) Rename(path string) error {
	err := os.Rename(f.path, path)
	if err == nil {
		f.path = path
	}
	return err
}

// Size returns the size of the file, and how much of it holds data. The rest consists of free pages and
// bbolt's list of those pages. Both results are 0 if the file cannot be read.
func (f *File) Size() (total, live int64) {
	err := Guard(f.path, func() error {
		return f.db.View(func(tx *bolt.Tx) error {
			total = tx.Size()
			stats, pageSize := f.db.Stats(), int64(f.db.Info().PageSize)
			free := int64(stats.FreePageN + stats.PendingPageN)
			if f.packed {
				free += boltcheck.FreelistPages(free, pageSize)
			}
			live = total - free*pageSize
			return nil
		})
	})
	if err != nil {
		return 0, 0
	}
	return total, max(0, live)
}

// isEmpty reports whether a header describes a shard without content.
func isEmpty(header *recordv1.ShardMeta) bool {
	return header.GetCounters().GetChanges() == 0 &&
		!slices.ContainsFunc(header.Hashes, func(h uint64) bool { return h != 0 })
}

var errInUse = errors.New("file is in use by another process")

// openBolt opens an existing file for writing. It locks the file and calls the function "check" before bbolt
// reads it. Every commit is synced, because an unsynced bbolt file can be corrupt after a power failure, and
// the Raft log could not repair that.
func openBolt(path string, check func(*os.File) error) (*File, error) {
	f := &File{path: path, MapSize: mapFor(path), closing: make(chan struct{}), views: &viewPool{}, savepoint: &savepointLock{}}
	options := &bolt.Options{
		Timeout: lockTimeout,
		// By default, do not store the list of free pages; each write can override this. If a file has no
		// such list, Open scans the file for free pages.
		NoFreelistSync: true,
		// The array freelist reuses the lowest pages first, which keeps the busy part of the file small.
		FreelistType:    bolt.FreelistArrayType,
		InitialMmapSize: f.MapSize,
		OpenFile: func(path string, _ int, _ os.FileMode) (_ *os.File, err error) {
			f.raw, err = openChecked(path, check)
			return f.raw, err
		},
	}
	return f, Guard(path, func() (err error) {
		if f.db, err = bolt.Open(path, fileMode, options); err == nil {
			// Turn preallocation off, so that the file ends with its last page and any truncation is noticed.
			f.db.AllocSize = 0
		}
		return err
	})
}

func noCheck(*os.File) error { return nil }

// mapFor returns the size of the memory map for a file, which leaves it space to grow. The map costs
// only address space.
func mapFor(path string) int {
	info, err := os.Stat(path)
	// Use the minimum size if the file cannot be examined, because opening it will report the error. Do the
	// same on a 32-bit system, which has no address space to spare.
	if err != nil || info.Size() > math.MaxInt>>16 {
		return minMapSize
	}
	return minMapSize + 4*int(info.Size()>>30<<30)
}

// OutgrowsMap reports whether a packed file has grown enough that it should be reopened with a larger memory
// map. Otherwise, once the file fills the map, bbolt would remap it for each further GiB. Each remap blocks
// Apply until every long-running read (see [Scan]) has ended.
func (f *File) OutgrowsMap() bool { return f.packed && mapFor(f.path) > 2*f.MapSize }

// RewrittenBytes returns how much of a packed file may have been rewritten since it was opened. bbolt remembers
// each such page in about 24 bytes of heap, until the file is reopened.
func (f *File) RewrittenBytes() int64 {
	if !f.packed {
		return 0
	}
	return f.rewritten
}

// HasReaders reports whether a view of the file is open. It closes the idle ones first.
func (f *File) HasReaders() bool {
	f.views.drain()
	return f.db.Stats().OpenTxN > 0
}

// Reopen closes the file and opens it with a memory map that fits its size. The caller must ensure that
// nothing reads the file meanwhile.
func (f *File) Reopen() (*File, error) {
	if err := f.Close(); err != nil {
		return nil, err
	}
	opened, err := openBolt(f.path, noCheck)
	if err != nil {
		return nil, err
	}
	next := *f
	next.db, next.raw, next.MapSize = opened.db, opened.raw, opened.MapSize
	next.closing, next.views, next.rewritten = opened.closing, opened.views, 0
	return &next, nil
}

// openChecked opens, locks and checks a file. bbolt takes the same lock again afterwards.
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

// lock takes an exclusive lock on a file. It waits briefly in case the previous process is still exiting.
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

// Create creates a file that holds only a header. The file appears under its name only when it is
// complete and synced.
func Create(path string, header *recordv1.ShardMeta) error {
	if _, err := os.Lstat(path); err == nil {
		return fmt.Errorf("%s: %w", path, os.ErrExist)
	}
	temp := path + TempSuffix
	if err := os.Remove(temp); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	db, err := bolt.Open(temp, fileMode, &bolt.Options{Timeout: lockTimeout, NoFreelistSync: true})
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bolt.Tx) error {
		for _, name := range codec.BucketNames[:1+len(codec.BucketsOf(format.Base))] {
			if _, err := tx.CreateBucket([]byte(name)); err != nil {
				return err
			}
		}
		return putHeader(boltcheck.Root(tx), header)
	})
	if err = errors.Join(err, db.Close()); err != nil {
		return err
	}
	if err = os.Rename(temp, path); err != nil {
		return err
	}
	return durable.SyncDir(filepath.Dir(path))
}

// CreateTarget creates and opens an empty file into which f can be copied. The first write to the new file
// makes it a packed shard file. The two files share one memory limit for the filters that speed up lookups of
// idempotency keys (see package keyindex).
func (f *File) CreateTarget(path string) (*File, error) {
	if err := os.WriteFile(path, nil, fileMode); err != nil {
		return nil, err
	}
	target, err := openBolt(path, noCheck)
	if err != nil {
		return nil, errors.Join(err, os.Remove(path))
	}
	target.empty, target.keys = true, f.keys.Empty()
	return target, nil
}

// bucketIn returns a read-only top-level bucket, or nil.
func bucketIn(root *boltcheck.Bucket, b codec.Bucket) *boltcheck.Bucket {
	return root.Bucket([]byte(codec.BucketNames[b]))
}

// Path returns the file's current path.
func (f *File) Path() string { return f.path }
