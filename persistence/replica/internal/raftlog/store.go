package raftlog

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"writ/base/fault"
	"writ/base/syncutil"
	"writ/base/system"
)

// These constants size the pebble store. Most log entries live only for seconds, and an entry that is trimmed
// while it is still in pebble's memtable is never written to an SSTable.
const (
	MemTableBytes = 16 << 20
	logCacheBytes = 8 << 20
	// logCompactionThreshold delays a pebble compaction until eight memtables have been flushed (the value is
	// 16 because pebble counts each one twice). An earlier compaction could not drop the log entries yet, and
	// would only copy them. An entry is needed until its changes are flushed to the shard file, which can
	// take half a minute. logBaseBytes is large enough for all live entries to fit into one of pebble's
	// levels.
	logCompactionThreshold = 16
	logBaseBytes           = 1 << 30
	logFormat              = pebble.FormatValueSeparation // of pebble 2.1; raise it only behind a format, or a rollback fails
	// FailedCloseTimeout limits how long Close waits for a store that has failed.
	FailedCloseTimeout = 2 * time.Second
	// slowDisk is the duration of a write or sync that causes a warning.
	slowDisk = 5 * time.Second
)

// FS is the file system of a store. Tests replace it to inject faults.
type FS = vfs.FS

var errLogClosed = errors.New("the shared log is closed")

// Store is the log store that all groups of a node share. It is safe for concurrent use. Its first failure is
// final: every goroutine that uses it from then on is ended (see Store.die).
//
// Not all corruption is detected. To tell corruption in its write-ahead log from a write that a crash has
// torn, pebble records how far that log was synced. The recorded position does not count full 32 KiB blocks,
// so with large entries most of the newest file appears unsynced. pebble takes corruption in that part for a
// torn write, and silently truncates the log. Package replica notices this only if a shard file is ahead of
// the log.
type Store struct {
	db      *pebble.DB
	lock    *pebble.Lock
	timer   io.Closer // stops the monitor of slow disk operations
	logger  *slog.Logger
	started time.Time // the time from which l.appending is measured
	// commitBytes is the size of the commit in progress. saturated is the end of the latest commit that was large
	// and slow, counted from started, or 0.
	commitBytes, saturated atomic.Int64
	failure                atomic.Pointer[error]
	failing                sync.Once
	failed                 chan struct{} // closed by the first failure
	close                  func() error  // runs closeNow once

	scrubbing scrubbing
	abandoned atomic.Bool // closing drops the writes that are not synced

	// commitMu serializes commits, so that each can be timed to detect a hanging disk (see AppendingFor).
	// commitStart holds the start of the commit in progress, in nanoseconds since Store.started, or 0 if no
	// commit is in progress.
	commitMu    sync.Mutex
	commitStart atomic.Int64
}

// errLocked means that the log is already open, in another process or in this one.
var errLocked = errors.New("the log is in use")

// Open opens the log store in dir, or creates it. It returns an error for a corrupt store, even where pebble
// would panic or exit.
func Open(dir string, fs vfs.FS, logger *slog.Logger) (*Store, error) {
	if fs == nil {
		fs = defaultFS()
	}
	if err := fs.MkdirAll(dir, 0o750); err != nil {
		return nil, fmt.Errorf("open the shared log: %w", err)
	}
	lock, err := pebble.LockDirectory(dir, fs)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errLocked, err)
	}
	if err := errors.Join(distrustCache(dir), checkManifest(dir, fs)); err != nil {
		return nil, errors.Join(fmt.Errorf("open the shared log: %w", err), lock.Close())
	}
	l := &Store{logger: logger, started: time.Now(), lock: lock, failed: make(chan struct{})}
	l.scrubbing.fs, l.scrubbing.dir = fs, dir
	cache := pebble.NewCache(logCacheBytes)
	defer cache.Unref()
	// pebble detects slow disk operations only on its default file system, so add that check to this one.
	fs, l.timer = vfs.WithDiskHealthChecks(prefillFS{scrubFS{markerFS{fs}, &l.scrubbing}, &l.abandoned}, slowDisk, nil, func(info vfs.DiskSlowInfo) {
		logger.Warn("shared log: slow disk, unless the process was paused", slog.String("info", info.String()))
	})
	options := &pebble.Options{
		FS:                          fs,
		Lock:                        lock,
		Cache:                       cache,
		MemTableSize:                MemTableBytes,
		MemTableStopWritesThreshold: 4,
		L0CompactionThreshold:       logCompactionThreshold,
		LBaseMaxBytes:               logBaseBytes,
		L0StopWritesThreshold:       64,
		MaxOpenFiles:                128,
		FormatMajorVersion:          logFormat,
		Logger:                      pebbleLogger{l},
		EventListener:               l.events(),
		CompactionConcurrencyRange:  func() (int, int) { return 1, 1 },
	}
	var db *pebble.DB
	err = syncutil.Isolate(func() error {
		return syncutil.Recover(func() (err error) {
			db, err = pebble.Open(dir, options)
			return err
		})
	})
	if failure := l.failure.Load(); failure != nil {
		err = fmt.Errorf("%w (%w)", *failure, syncutil.ErrEnded)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open the shared log: %w", err), l.timer.Close(), lock.Close())
	}
	l.db = db
	l.close = sync.OnceValue(l.closeNow)
	return l, nil
}

// distrustCache makes pebble recover from what the disk holds, whatever has happened to the previous process. The log is
// rarely read, so it needs no warm cache.
func distrustCache(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) { // the store is on another FS
		return nil
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		// Without its cached pages, such a file would keep the node from starting. They do no harm: pebble copies an
		// earlier process's write-ahead log into new tables before it opens, and never writes to that file again.
		if filepath.Ext(path) == ".log" && system.HasUnreadableBlocks(path) {
			continue
		}
		if e.Type().IsRegular() && e.Name() != "LOCK" { // closing that file would release its lock
			err = errors.Join(err, system.DistrustCache(path))
		}
	}
	return err
}

// checkManifest returns an error if pebble's MANIFEST file is empty. pebble would otherwise treat the store
// as new, and delete its data files.
func checkManifest(dir string, fs vfs.FS) error {
	found, err := pebble.Peek(dir, fs)
	if err != nil || !found.Exists {
		return nil //nolint:nilerr // opening it tells
	}
	info, err := fs.Stat(found.ManifestFilename)
	if err == nil && info.Size() == 0 {
		return fmt.Errorf("%w: %s is empty", ErrCorrupt, found.ManifestFilename)
	}
	return nil
}

// Exists reports whether dir holds a log store, even a corrupt one.
func Exists(dir string, fs vfs.FS) bool {
	if fs == nil {
		fs = vfs.Default
	}
	found, err := pebble.Peek(dir, fs)
	if err != nil {
		return !errors.Is(err, os.ErrNotExist)
	}
	return found.Exists
}

// HasFiles reports whether dir holds any file of a log store. Unlike Exists, it also finds a corrupt store
// that has lost the marker files by which pebble recognizes a store. It can thus tell such a store from the
// empty directory of a disk that is not mounted.
func HasFiles(dir string) bool {
	for _, pattern := range []string{"MANIFEST-*", "*.sst", "*.log"} {
		if found, err := filepath.Glob(filepath.Join(dir, pattern)); err == nil && len(found) > 0 {
			return true
		}
	}
	return false
}

// commit writes a batch durably, and releases it.
func (l *Store) commit(b *pebble.Batch) {
	l.commitMu.Lock()
	defer l.commitMu.Unlock()
	size := int64(b.Len())
	l.commitBytes.Store(size)
	l.commitStart.Store(max(1, int64(time.Since(l.started)))) // 0 means that there is no commit
	defer l.commitStart.Store(0)
	_ = fault.Point(fault.BeforeAppend)
	l.must("commit", func() error {
		if err := b.Commit(pebble.Sync); err != nil {
			return err
		}
		return b.Close()
	})
	if size >= largeCommit && l.AppendingFor() >= slowCommit {
		l.saturated.Store(int64(time.Since(l.started)))
	}
}

const (
	// A commit of at least largeCommit bytes that takes slowCommit shows that the disk works, but is saturated.
	largeCommit = 64 << 10
	slowCommit  = 100 * time.Millisecond
	// A saturated disk may take byteTime for each byte of a commit, and up to maxTransfer for all of them.
	byteTime    = time.Microsecond
	maxTransfer = 25 * time.Second
)

// StalledFor is like AppendingFor, but leaves out the time that a slow disk needs for the commit's size.
func (l *Store) StalledFor() time.Duration {
	return max(0, l.AppendingFor()-min(time.Duration(l.commitBytes.Load())*byteTime, maxTransfer))
}

// SaturatedWithin reports whether the disk has completed a large commit slowly in the given time.
func (l *Store) SaturatedWithin(d time.Duration) bool {
	at := l.saturated.Load()
	return at != 0 && time.Since(l.started)-time.Duration(at) < d
}

// Sync syncs the store without changing its content.
func (l *Store) Sync() {
	b := l.db.NewBatch()
	l.must("sync", func() error { return b.LogData(nil, nil) })
	l.commit(b)
}

// AppendingFor returns how long the commit in progress has taken so far, or 0.
func (l *Store) AppendingFor() time.Duration {
	began := l.commitStart.Load()
	if began == 0 {
		return 0
	}
	return time.Since(l.started) - time.Duration(began)
}

// must runs an operation on the store. If the operation fails or panics, the store is marked as failed and
// the calling goroutine is ended.
func (l *Store) must(what string, operation func() error) {
	if l.failure.Load() != nil {
		runtime.Goexit()
	}
	if err := syncutil.Recover(operation); err != nil {
		l.die(fmt.Errorf("%s: %w", what, err))
	}
}

// die fails the store and ends the calling goroutine, whose deferred calls still run.
func (l *Store) die(err error) {
	l.Fail(err)
	runtime.Goexit()
}

// Fail marks the store as failed, unless it has failed or is closed already.
func (l *Store) Fail(err error) {
	l.failing.Do(func() {
		err = fmt.Errorf("shared log: %w", err)
		l.failure.Store(&err)
		close(l.failed)
		l.logger.Error("the shared log has failed: all replicas of this node stop", slog.Any("error", err))
	})
}

// Err returns the failure of the store, or nil if it works. A closed store returns an error too.
func (l *Store) Err() error {
	if failure := l.failure.Load(); failure != nil {
		return *failure
	}
	return nil
}

// Failed returns a channel that is closed when the store fails. Calling Close does not close the channel.
func (l *Store) Failed() <-chan struct{} { return l.failed }

// Close closes the store. It may be called more than once.
func (l *Store) Close() error { return l.close() }

// Abandon makes Close drop the writes that have not been synced, as a power cut would. No write may follow.
func (l *Store) Abandon() { l.abandoned.Store(true) }

// NodeValues returns a Log that has no entries, and is used to store named values that belong to the whole
// node instead of one replica.
func (l *Store) NodeValues() *Log { return &Log{node: l, key: Key{Shard: MetaShard}} }

// Replicas returns the keys of the replicas that have a log, and of those that were dropped.
func (l *Store) Replicas() (kept, dropped []Key) {
	for _, key := range l.groups() {
		switch {
		case key == l.NodeValues().key:
		case (&Log{node: l, key: key}).Dropped():
			dropped = append(dropped, key)
		default:
			kept = append(kept, key)
		}
	}
	return kept, dropped
}

// groups lists the groups that have keys in the store.
func (l *Store) groups() (found []Key) {
	l.must("list groups", func() error {
		it, err := l.db.NewIter(nil)
		if err != nil {
			return err
		}
		for ok := it.First(); ok; {
			g, known := groupOf(it.Key())
			if !known {
				return errors.Join(fmt.Errorf("%w: foreign key %x", ErrCorrupt, it.Key()), it.Close())
			}
			found = append(found, g)
			ok = it.SeekGE(g.end())
		}
		return errors.Join(it.Error(), it.Close())
	})
	return found
}

// Drop deletes a group's entries and its other stored values, such as its term and vote, and marks the group
// as dropped.
func (l *Store) Drop(g Key) {
	b := l.db.NewBatch()
	l.must("drop", func() error {
		return errors.Join(b.DeleteRange(g.begin(), g.end(), nil), b.Set(g.stable([]byte(stableDropped)), []byte{1}, nil))
	})
	l.commit(b)
}

// closeNow closes the store. After a failure it waits only for a limited time, because goroutines may be
// stuck inside pebble.
func (l *Store) closeNow() error {
	healthy := false
	l.failing.Do(func() {
		l.failure.Store(&errLogClosed)
		healthy = true
	})
	shut := func() error { return errors.Join(syncutil.Isolate(l.db.Close), l.timer.Close(), l.lock.Close()) }
	if healthy {
		if err := shut(); err != nil {
			return fmt.Errorf("close the shared log: %w", err)
		}
		return nil
	}
	return errors.Join(*l.failure.Load(), syncutil.Within(FailedCloseTimeout, shut))
}

// failedPause is the pause after each error in pebble's background work, once the store has failed. After
// corruption, pebble retries that work immediately and forever, which would otherwise use a whole CPU.
const failedPause = 100 * time.Millisecond

func (l *Store) events() *pebble.EventListener {
	return &pebble.EventListener{
		BackgroundError: func(err error) {
			l.logger.Warn("shared log: background work", slog.Any("error", err))
			if l.failure.Load() != nil {
				<-time.After(failedPause)
			}
		},
		DataCorruption: func(info pebble.DataCorruptionInfo) { l.Fail(fmt.Errorf("%w table: %w", ErrCorrupt, info.Details)) },
		WriteStallBegin: func(info pebble.WriteStallBeginInfo) {
			l.logger.Warn("shared log: writes stall", slog.String("info", info.String()))
		},
	}
}

// pebbleLogger keeps pebble from exiting the process. On a fatal error, it fails the store and ends only the
// calling goroutine.
type pebbleLogger struct{ log *Store }

func (p pebbleLogger) Infof(format string, args ...any) {}
func (p pebbleLogger) Errorf(format string, args ...any) {
	p.log.logger.Warn("shared log: " + fmt.Sprintf(format, args...))
}

func (p pebbleLogger) Fatalf(format string, args ...any) {
	p.log.die(fmt.Errorf(format, args...))
}
