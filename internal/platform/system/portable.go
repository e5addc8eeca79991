//go:build !linux || portable

package system

import "os"

// Allocate gives the first size bytes of a file real blocks, and keeps what they hold.
func Allocate(f *os.File, size int64) error { return fill(f, size) }

// SyncData makes what was written to a file durable. On macOS it takes the F_FULLFSYNC
// that Sync asks for: after an fsync alone it may still be in the disk's cache.
func SyncData(f *os.File) error { return f.Sync() }

// ReadUncached is f.ReadAt: there is no portable way around the page cache.
func ReadUncached(f *os.File, b []byte, at int64) (int, error) { return f.ReadAt(b, at) }

// Evict does nothing.
func Evict(*os.File, uintptr, int64, int64) {}

// SyncAndEvict makes a file durable.
func SyncAndEvict(f *os.File) error { return f.Sync() }
