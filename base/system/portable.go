//go:build !linux || portable

package system

import "os"

// Allocate reserves disk blocks for the first size bytes of a file, without changing their content.
func Allocate(f *os.File, size int64) error { return fill(f, size) }

// SyncData makes the data that was written to a file durable. On macOS, f.Sync uses F_FULLFSYNC, which is
// necessary because fsync alone may leave the data in the disk's cache.
func SyncData(f *os.File) error { return f.Sync() }

// ReadUncached calls f.ReadAt, because there is no portable way to bypass the page cache.
func ReadUncached(f *os.File, b []byte, at int64) (int, error) { return f.ReadAt(b, at) }

// Prefetch does nothing, and leaves read-ahead to the operating system.
func Prefetch([]byte) {}

// Evict does nothing, because there is no portable way to drop pages from the page cache.
func Evict(*os.File, uintptr, int64, int64) {}

// CoalesceTimers does nothing, because only Linux has a timer slack.
func CoalesceTimers() error { return nil }

// SyncAndEvict makes a file durable.
func SyncAndEvict(f *os.File) error { return f.Sync() }

// HasUnreadableBlocks returns false, because there is no portable way to bypass the page cache.
func HasUnreadableBlocks(string) bool { return false }

// Disk reads a file by offset. There is no portable way to tell or control what is cached, so all of its reads are
// ordinary ones.
type Disk struct{ file *os.File }

// NewDisk returns a Disk for an open file.
func NewDisk(f *os.File) *Disk { return &Disk{f} }

// ReadCached fills b, and reports whether it could.
func (d *Disk) ReadCached(b []byte, at int64) bool { return d.Read(b, at) == nil }

// Read fills b.
func (d *Disk) Read(b []byte, at int64) error {
	_, err := d.file.ReadAt(b, at)
	return err
}

// ReadUncached fills b.
func (d *Disk) ReadUncached(b []byte, at int64) error { return d.Read(b, at) }

// Evict does nothing.
func (*Disk) Evict(int64, int64) {}
