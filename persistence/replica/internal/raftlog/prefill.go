package raftlog

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// These constants control how a write-ahead log is extended with zeros, ahead of the appended data. The zeros
// are written prefillStep bytes at a time. This delays about one append in a thousand by a few milliseconds.
const (
	prefillStep  = 1 << 20
	minPrefill   = prefillStep / 2 // the next step begins when less than this is left
	prefillChunk = 64 << 10        // the size of one write of zeros; an append waits for at most one
)

// prefillFS extends each write-ahead log that it creates with zeros, so that appends only overwrite existing
// bytes. Syncing an overwrite takes about half as long as extending the file, because it does not wait for
// the file system's journal. pebble reuses old logs for the same reason, but has none to reuse when it
// starts.
type prefillFS struct {
	vfs.FS
	abandoned *atomic.Bool // see Store.Abandon
}

// Create implements vfs.FS.
func (a prefillFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := a.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return a.ahead(f, name, category, 0), nil
}

// ReuseForWrite implements vfs.FS.
func (a prefillFS) ReuseForWrite(before, name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := a.FS.ReuseForWrite(before, name, category)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return f, nil //nolint:nilerr // the log works unfilled too
	}
	return a.ahead(f, name, category, info.Size()), nil
}

// Unwrap implements vfs.FS.
func (a prefillFS) Unwrap() vfs.FS { return a.FS }

func (a prefillFS) ahead(f vfs.File, name string, category vfs.DiskWriteCategory, size int64) vfs.File {
	if !strings.HasSuffix(name, ".log") || f.Fd() == vfs.InvalidFd {
		return f
	}
	return &prefillFile{File: f, filled: size, abandoned: a.abandoned, open: func() (vfs.File, error) { return a.OpenReadWrite(name, category) }}
}

// prefillFile is a write-ahead log file that is kept extended with zeros, ahead of the appended data. One
// background goroutine at a time writes the zeros. It ignores errors, because missing zeros only make the log
// slower. The kernel reports a failed write once per file descriptor, so the goroutine uses a descriptor of
// its own, and the log's sync still sees the failure.
type prefillFile struct {
	vfs.File
	open      func() (vfs.File, error)
	abandoned *atomic.Bool

	mu      sync.Mutex // held during every write, so that zeros never overwrite what is appended
	end     int64      // the end of the appended data
	synced  int64      // the end of the data that was synced before the store was abandoned
	filled  int64      // the file is written up to here
	filling bool
	closed  bool
}

// Preallocate implements vfs.File. It does nothing, because filling the file with zeros already allocates its
// space.
func (f *prefillFile) Preallocate(int64, int64) error { return nil }

// Write implements vfs.File.
func (f *prefillFile) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.File.Write(p)
	f.end += int64(n)
	f.filled = max(f.filled, f.end)
	if err == nil && !f.filling && f.filled-f.end < minPrefill {
		f.filling = true
		go f.fill()
	}
	return n, err
}

// SyncData implements vfs.File.
func (f *prefillFile) SyncData() error {
	f.mu.Lock()
	if !f.abandoned.Load() {
		f.synced = f.end
	}
	f.mu.Unlock()
	return f.File.SyncData()
}

// Close implements vfs.File. It also ends the filling, because pebble may reuse the file under another name.
func (f *prefillFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	var err error
	if f.abandoned.Load() {
		_, err = f.WriteAt(make([]byte, f.end-f.synced), f.synced)
	} else if f.filling {
		// Zeros may have been written since the last sync. If that fails, the file must not be reused.
		err = f.File.SyncData()
	}
	return errors.Join(err, f.File.Close())
}

// fill writes and syncs the next prefillStep bytes of zeros. After a failure, the file is never filled again.
func (f *prefillFile) fill() {
	file := f.reopen()
	if file == nil {
		return
	}
	zeros := make([]byte, prefillChunk)
	for range prefillStep / prefillChunk {
		if !f.fillPiece(file, zeros) {
			_ = file.Close()
			return
		}
	}
	err := file.SyncData()
	if file.Close() != nil || err != nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.filling = false
}

// reopen opens a second descriptor for the log file, or returns nil if that is not possible. It holds f.mu so
// that pebble cannot close and rename the file meanwhile. After a rename, opening the old name would create a
// new file.
func (f *prefillFile) reopen() vfs.File {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return nil
	}
	file, err := f.open()
	if err != nil {
		return nil
	}
	return file
}

func (f *prefillFile) fillPiece(file vfs.File, zeros []byte) (more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return false
	}
	n, err := file.WriteAt(zeros, f.filled)
	f.filled += int64(n)
	return err == nil
}
