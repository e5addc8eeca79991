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

	"writ/internal/base/platform/system"
	"writ/internal/base/util/longlock"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
	recordv1 "writ/proto/writ/record/v1"
)

// These constants time the copying and sending of a shard file.
const (
	// freshenLimit is the longest wait for the flush that brings a shard file up to date before it is copied.
	freshenLimit = 5 * time.Second
	// copyLife is how long a copy of a shard file is reused for other followers, or for a retry after a
	// failed transfer.
	copyLife = 30 * time.Second
	// A follower that receives a copy of a shard file also needs the log entries that follow the copy. Those
	// entries are therefore pinned, which protects them from trimming.
	//
	// pinWhile is how long the pin lasts after each chunk of the copy is read. pinAfter is how long it lasts
	// after the transfer has ended. By then the leader knows the follower's progress, and retains the entries
	// that the follower needs (see group.trim). maxPin is the age at which a copy stops extending its pin,
	// because a pinned log keeps growing.
	pinWhile = 10 * time.Minute
	pinAfter = 30 * time.Second
	maxPin   = time.Hour
)

// copies provides temporary copies of one shard file, to be sent to followers. Sending the shard file
// directly would need a long read transaction, which would block the file's writer and make the file grow.
type copies struct {
	replica *Replica
	dir     string

	lowSpace spaceWarning

	making longlock.Mutex // one copy at a time; taken before mu
	mu     sync.Mutex
	closed bool
	latest *fileCopy
	older  map[*fileCopy]struct{} // still being read
}

// fileCopy is a temporary, reference-counted copy of a shard file. It becomes obsolete when a newer copy
// replaces it or it is older than copyLife. An obsolete copy is deleted once it has no readers.
type fileCopy struct {
	path    string
	header  transport.SnapshotHeader
	made    time.Time
	readers int
	// until is the time up to which the log entries that follow the copy are retained. Reading the copy
	// extends it.
	until time.Time
	slow  bool // reading it has taken longer than maxPin
}

// open opens a copy of the shard file, to be sent to a follower. It reuses the latest copy if that is recent
// enough, and otherwise makes a new one that is as current as possible.
func (c *copies) open() (transport.SnapshotHeader, io.ReadCloser, error) {
	c.making.Lock()
	defer c.making.Unlock()
	copied := c.recent()
	if copied == nil {
		var err error
		if copied, err = c.make(); err != nil {
			return transport.SnapshotHeader{}, nil, fmt.Errorf("copy the shard file: %w", err)
		}
	}
	file, err := os.Open(copied.path)
	if err != nil {
		c.release(copied)
		return transport.SnapshotHeader{}, nil, fmt.Errorf("open the copy: %w", err)
	}
	return copied.header, &sentFile{file: file, content: system.NewUncachedReader(file, copied.header.Size), copies: c, copied: copied}, nil
}

// recent returns the latest copy, and increments its reader count. It returns nil if there is no copy, if the
// copy is older than copyLife, or if the log has been trimmed beyond the copy's index.
func (c *copies) recent() *fileCopy {
	first, _ := c.replica.log.Bounds()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil || time.Since(c.latest.made) > copyLife || c.latest.header.Index < first {
		return nil
	}
	c.latest.readers++
	c.keep(c.latest)
	return c.latest
}

// make copies the shard file, stores the copy in c.latest, and returns it with a reader count of 1.
func (c *copies) make() (*fileCopy, error) {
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
	ctx, cancel := context.WithTimeout(c.replica.ctx, freshenLimit)
	defer cancel()
	if err := store.WaitFlushed(ctx, store.Meta().GetIndex()); err != nil && c.replica.ctx.Err() != nil {
		return nil, err
	}
	path, header, err := c.copyFile()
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
	copied := &fileCopy{path: path, made: time.Now(), readers: 1, header: transport.SnapshotHeader{Snapshot: at, Size: info.Size()}}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		c.remove(copied)
		return nil, ErrClosed
	}
	if old := c.latest; old != nil && old.readers > 0 {
		c.older[old] = struct{}{}
	} else if old != nil {
		c.remove(old)
	}
	c.latest = copied
	c.keep(copied)
	return copied, nil
}

func (c *copies) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// reserve reserves disk space for a copy of the shard file. It reserves the file's size, because a copy is
// never larger.
func (c *copies) reserve() (*reservation, error) {
	info, err := os.Stat(c.replica.path())
	if err != nil {
		return nil, err
	}
	return c.replica.host.diskSpace.reserve(info.Size())
}

// copyFile copies the shard file. It waits until no other shard of the node is being copied, because several
// copies together would take the disk bandwidth that commands need.
func (c *copies) copyFile() (path string, header *recordv1.ShardMeta, err error) {
	slot := c.replica.host.copySlot
	select {
	case slot <- struct{}{}:
	case <-c.replica.ctx.Done():
		return "", nil, c.replica.ctx.Err()
	}
	defer func() { <-slot }()
	// Reserve disk space only after acquiring the copySlot semaphore, so that waiting copies do not take
	// space from the copy that is being written.
	reserved, err := c.reserve()
	c.lowSpace.note(c.replica.logger, err)
	if err != nil {
		return "", nil, err
	}
	defer reserved.end()
	index, _ := c.replica.store.FlushedIndex()
	c.mu.Lock()
	c.pin(index)
	c.mu.Unlock()
	return c.replica.store.CopyFile(c.dir)
}

// keep retains the log entries after a shard file copy's index while the copy is being read. The caller holds
// mu.
func (c *copies) keep(copied *fileCopy) {
	copied.until = time.Now().Add(pinWhile)
	c.pin(copied.header.Index)
}

// pin keeps the log from being trimmed at or after the given index. If a copy of the shard file is still
// being read and needs earlier entries, pin protects those too. The caller holds mu.
func (c *copies) pin(index uint64) {
	now := time.Now()
	if c.latest != nil && c.latest.readers > 0 && now.Before(c.latest.until) {
		index = min(index, c.latest.header.Index)
	}
	for copied := range c.older {
		if now.Before(copied.until) {
			index = min(index, copied.header.Index)
		}
	}
	c.replica.log.Pin(index, now.Add(pinWhile))
}

// renew extends the time for which the log entries after a shard file copy's index are retained. It is called
// whenever a chunk of the copy has been read. Without those entries, the follower that receives the copy
// would need another one, and might never catch up.
func (c *copies) renew(copied *fileCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch took := time.Since(copied.made); {
	case took < maxPin:
		c.keep(copied)
	case !copied.slow:
		copied.slow = true
		c.replica.logger.Warn("sending a shard file is taking too long: the log is no longer retained for it, so the receiver may need another copy; increase the network bandwidth or reduce the load",
			slog.Uint64("index", copied.header.Index), slog.Int64("bytes", copied.header.Size), slog.Duration("took", took))
	}
}

// release removes a reader from a copy.
func (c *copies) release(copied *fileCopy) {
	c.mu.Lock()
	defer c.mu.Unlock()
	copied.readers--
	if copied.readers > 0 {
		return
	}
	if copied != c.latest {
		delete(c.older, copied)
		c.remove(copied)
	}
	if len(c.older) == 0 && (c.latest == nil || c.latest.readers == 0) {
		c.replica.log.Pin(copied.header.Index, time.Now().Add(pinAfter))
	}
}

// sweep deletes the latest copy of the shard file if it is older than copyLife and has no readers.
func (c *copies) sweep() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest != nil && c.latest.readers == 0 && time.Since(c.latest.made) > copyLife {
		c.remove(c.latest)
		c.latest = nil
	}
}

// close discards the latest copy of the shard file. It also prevents new copies from being made, because
// nothing would delete them.
func (c *copies) close() {
	c.mu.Lock()
	c.closed = true
	c.mu.Unlock()
	c.discard()
}

// discard deletes the latest copy, or lets its last reader delete it.
func (c *copies) discard() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest != nil && c.latest.readers > 0 {
		c.older[c.latest] = struct{}{}
	} else if c.latest != nil {
		c.remove(c.latest)
	}
	c.latest = nil
}

func (c *copies) remove(copied *fileCopy) {
	if err := removeIfThere(copied.path); err != nil {
		c.replica.logger.Warn("remove a copy of the shard file", slog.Any("error", err))
	}
}

// sentFile is a copy of a shard file that is being sent to a follower. Its Read method extends the time for
// which the log entries that follow the copy are retained. It does not embed the *os.File, because methods
// such as WriteTo would then bypass Read.
type sentFile struct {
	file    *os.File
	content io.Reader
	copies  *copies
	copied  *fileCopy
	once    sync.Once
}

// Read implements io.Reader.
func (f *sentFile) Read(b []byte) (int, error) {
	n, err := f.content.Read(b)
	if n > 0 {
		f.copies.renew(f.copied)
	}
	return n, err
}

// Close closes the file and releases the copy.
func (f *sentFile) Close() (err error) {
	f.once.Do(func() {
		err = f.file.Close()
		f.copies.release(f.copied)
	})
	return err
}
