package raftlog

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"writ/base/syncutil"
)

// scrubPoll is the interval at which a scrub of the log checks whether Pebble, the log's storage engine, has
// deleted its obsolete files.
const scrubPoll = 20 * time.Millisecond

// scrubbing is the state that a [Store] shares with scrubFS, its file system wrapper, for [Store.Scrub].
type scrubbing struct {
	// The flag "active" is set during a scrub. It stops pebble from reusing old write-ahead log files, which
	// still contain deleted data.
	active atomic.Bool
	fs     vfs.FS
	dir    string
}

// Scrub rewrites the store's files, so that they no longer contain deleted data.
func (l *Store) Scrub(ctx context.Context) error {
	l.scrubbing.active.Store(true)
	defer l.scrubbing.active.Store(false)
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	return syncutil.Isolate(func() error {
		if failure := l.failure.Load(); failure != nil {
			return *failure
		}
		// Flush until all of the old write-ahead logs are gone. Each flush starts a new write-ahead log,
		// which replaces the oldest one that pebble has kept for reuse.
		old, err := l.writeAheadLogs()
		for now := old; err == nil && slices.ContainsFunc(now, func(name string) bool { return slices.Contains(old, name) }); {
			if err = l.Flush(ctx); err == nil {
				now, err = l.writeAheadLogs()
			}
		}
		if err == nil {
			err = l.db.Compact(ctx, []byte{}, bytes.Repeat([]byte{0xff}, logKeyLen+1), false)
		}
		// Wait until Pebble has deleted the SSTable files that the compaction replaced. It does so in the
		// background.
		for err == nil && l.db.Metrics().Table.ObsoleteCount+l.db.Metrics().Table.ZombieCount > 0 {
			syncutil.Sleep(ctx, scrubPoll)
			err = ctx.Err()
		}
		return err
	})
}

// Flush writes pebble's memtable to an SSTable, which makes pebble start a new write-ahead log.
func (l *Store) Flush(ctx context.Context) error {
	flushed, err := l.db.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-flushed:
		syncutil.Sleep(ctx, scrubPoll)
		return ctx.Err()
	case <-l.failed:
		return syncutil.ErrEnded
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *Store) writeAheadLogs() ([]string, error) {
	names, err := l.scrubbing.fs.List(l.scrubbing.dir)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") }), err
}

// scrubFS stops pebble from reusing write-ahead logs during a scrub. It deletes the old file and creates an
// empty one instead.
type scrubFS struct {
	vfs.FS
	*scrubbing
}

// ReuseForWrite implements vfs.FS.
func (s scrubFS) ReuseForWrite(before, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !s.active.Load() {
		return s.FS.ReuseForWrite(before, name, category)
	}
	if err := s.Remove(before); err != nil {
		return nil, err
	}
	return s.Create(name, category)
}

// Unwrap implements vfs.FS.
func (s scrubFS) Unwrap() vfs.FS { return s.FS }
