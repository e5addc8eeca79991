package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"time"

	"writ/base/system"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
	recordv1 "writ/proto/writ/record/v1"
)

// These constants time the copying and sending of a shard file.
const (
	// freshenLimit is the longest wait for the flush that brings a shard file up to date before it is copied.
	freshenLimit = 5 * time.Second
	// copyLife is how long a copy of a shard file is reused for other readers while it is being sent, or for a
	// retry after a failed transfer to a follower.
	copyLife = 30 * time.Second
	// A follower that receives a copy of a shard file also needs the log entries that follow the copy. Those
	// entries are therefore pinned, which protects them from trimming.
	//
	// pinAfter is how long the pin lasts after the transfer has ended. By then the leader knows the follower's
	// progress, and retains the entries that the follower needs (see group.trim).
	pinAfter = 30 * time.Second
	// backupPin is how long the pin of a backup's copy lasts at most. By then the backup has archived the first
	// entries, and asks for the others with [Replica.KeepLog].
	backupPin = 10 * time.Minute
)

// snapshotFiles provides temporary copies of one shard file, to be sent to followers. Sending the shard file
// directly would need a long read transaction, which would block the file's writer and make the file grow.
type snapshotFiles struct {
	replica *Replica
	dir     string

	lowSpace spaceWarning

	making chan struct{} // a semaphore for one copy at a time; taken before mu
	mu     sync.Mutex
	closed bool
	latest *fileCopy
}

// fileCopy is a temporary, reference-counted copy of a shard file. It becomes obsolete when it has been sent,
// a newer copy replaces it, or it is older than copyLife. An obsolete copy is deleted once it has no readers.
type fileCopy struct {
	path    string
	header  transport.SnapshotHeader
	made    time.Time
	took    time.Duration
	readers int
}

// open opens a copy of the shard file, to be sent to a follower. It reuses the latest copy if that is recent
// enough, and otherwise makes a new one that is as current as possible.
// The log keeps the entries that follow the copy until it is closed, however long that takes.
func (c *snapshotFiles) open(ctx context.Context) (transport.SnapshotHeader, *sentFile, error) {
	select {
	case c.making <- struct{}{}:
		defer func() { <-c.making }()
	case <-ctx.Done():
		return transport.SnapshotHeader{}, nil, ctx.Err()
	}
	copied := c.recent()
	if copied == nil {
		var err error
		if copied, err = c.make(ctx); err != nil {
			return transport.SnapshotHeader{}, nil, fmt.Errorf("copy the shard file: %w", err)
		}
	}
	file, err := os.Open(copied.path)
	if err != nil {
		c.release(copied, true)
		return transport.SnapshotHeader{}, nil, fmt.Errorf("open the copy: %w", err)
	}
	return copied.header, &sentFile{
		R: system.NewUncachedReader(file, copied.header.Size), N: copied.header.Size,
		file: file, snapshotFiles: c, copied: copied, unpin: c.replica.log.Pin(copied.header.Index),
	}, nil
}

// recent returns the latest copy, and increments its reader count. It returns nil if there is no copy, if the
// copy is older than copyLife, or if the log has been trimmed beyond the copy's index.
func (c *snapshotFiles) recent() *fileCopy {
	first, _ := c.replica.log.Bounds()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil || time.Since(c.latest.made) > copyLife || c.latest.header.Index < first {
		return nil
	}
	c.latest.readers++
	return c.latest
}

// make copies the shard file, stores the copy in c.latest, and returns it with a reader count of 1.
func (c *snapshotFiles) make(ctx context.Context) (*fileCopy, error) {
	if c.isClosed() {
		return nil, ErrClosed
	}
	// Check that there is disk space before waiting for a flush, so that repeated attempts on a full disk
	// cause no flushes.
	reserved, err := c.reserve()
	if err != nil {
		c.lowSpace.note(c.replica.logger, err)
		return nil, err
	}
	reserved.end()
	store := c.replica.store
	flushing, cancel := context.WithTimeout(ctx, freshenLimit)
	defer cancel()
	if err := store.WaitFlushed(flushing, store.Meta().GetIndex()); err != nil && ctx.Err() != nil {
		return nil, err
	}
	path, header, took, err := c.copyFile(ctx)
	if err != nil {
		return nil, err
	}
	info, err := os.Stat(path)
	var at consensus.Snapshot
	if err == nil {
		at, err = snapshotOf(header)
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(path))
	}
	copied := &fileCopy{path: path, made: time.Now(), took: took, readers: 1, header: transport.SnapshotHeader{Snapshot: at, Size: info.Size()}}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		c.remove(copied)
		return nil, ErrClosed
	}
	c.replaceLatest(copied)
	return copied, nil
}

func (c *snapshotFiles) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// reserve reserves disk space for a copy of the shard file. It reserves the file's size, because a copy is
// never larger.
func (c *snapshotFiles) reserve() (*reservation, error) {
	return c.replica.host.diskSpace.reserve(c.replica.FileBytes())
}

// copyFile copies the shard file. It waits until no other shard of the node is being copied, because several
// copies together would take the disk bandwidth that commands need.
func (c *snapshotFiles) copyFile(ctx context.Context) (path string, header *recordv1.ShardMeta, took time.Duration, err error) {
	slot := c.replica.host.copySlot
	select {
	case slot <- struct{}{}:
	case <-ctx.Done():
		return "", nil, 0, ctx.Err()
	}
	defer func() { <-slot }()
	// Reserve disk space only after acquiring the copySlot semaphore, so that waiting copies do not take
	// space from the copy that is being written.
	reserved, err := c.reserve()
	c.lowSpace.note(c.replica.logger, err)
	if err != nil {
		return "", nil, 0, err
	}
	defer reserved.end()
	index, _ := c.replica.store.FlushedIndex()
	unpin := c.replica.log.Pin(index)
	defer unpin(pinAfter)
	began := time.Now()
	path, header, err = c.replica.store.CopyFile(ctx, c.dir, func(written int64) error {
		err := reserved.progress(written)
		c.lowSpace.note(c.replica.logger, err)
		return err
	})
	return path, header, time.Since(began), err
}

// release removes a reader from a copy, and makes the copy obsolete if asked to.
func (c *snapshotFiles) release(copied *fileCopy, obsolete bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	copied.readers--
	if obsolete && copied == c.latest {
		c.latest = nil
	}
	if copied.readers == 0 && copied != c.latest {
		c.remove(copied)
	}
}

// sweep deletes the latest copy of the shard file if it is older than copyLife and has no readers.
func (c *snapshotFiles) sweep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest != nil && c.latest.readers == 0 && time.Since(c.latest.made) > copyLife {
		c.remove(c.latest)
		c.latest = nil
	}
}

// close discards the latest copy of the shard file. It also prevents new copies from being made, because
// nothing would delete them.
func (c *snapshotFiles) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.discard()
}

// discard deletes the latest copy, or lets its last reader delete it.
func (c *snapshotFiles) discard() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.replaceLatest(nil)
}

// replaceLatest makes the latest copy obsolete. The caller holds mu.
func (c *snapshotFiles) replaceLatest(next *fileCopy) {
	if c.latest != nil && c.latest.readers == 0 {
		c.remove(c.latest)
	}
	c.latest = next
}

func (c *snapshotFiles) remove(copied *fileCopy) {
	if err := removeIfThere(copied.path); err != nil {
		c.replica.logger.Warn("remove a copy of the shard file", slog.Any("error", err))
	}
}

// sentFile is a copy of a shard file that is being sent to a follower or a backup.
type sentFile struct {
	io.LimitedReader
	file          *os.File
	snapshotFiles *snapshotFiles
	copied        *fileCopy
	unpin         func(grace time.Duration)
	once          sync.Once
	// forBackup is set if no retry will reuse the copy. The next backup would need its space for another shard.
	forBackup bool
}

// Close closes the file and releases the copy.
func (f *sentFile) Close() (err error) {
	f.once.Do(func() {
		f.unpin(pinAfter)
		err = f.file.Close()
		f.snapshotFiles.release(f.copied, f.N == 0 || f.forBackup)
	})
	return err
}
