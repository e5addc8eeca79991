//go:build linux && !portable

package system

import (
	"errors"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// Allocate reserves disk blocks for the first size bytes of a file, without changing their content.
func Allocate(f *os.File, size int64) error {
	err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
	if errors.Is(err, errors.ErrUnsupported) { // the file system lacks fallocate
		return fill(f, size)
	}
	return err
}

// SyncData makes the data that was written to a file durable.
func SyncData(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }

// ReadUncached is like f.ReadAt, but the pages that it fetches from the disk do not stay in the page cache.
// It turns readahead off for f.
func ReadUncached(f *os.File, b []byte, at int64) (int, error) {
	fd := int(f.Fd())
	// The first read below returns only data that is already in the page cache. Turn readahead off before it.
	// Otherwise that read would start readahead, and the pages fetched that way would look as if they had
	// been cached before, so they would never be dropped. Ignore errors, because this is only advice.
	_ = unix.Fadvise(fd, 0, 0, unix.FADV_RANDOM)
	cached, err := unix.Preadv2(fd, [][]byte{b}, at, unix.RWF_NOWAIT)
	if err != nil { // nothing is cached, or the file system cannot tell
		cached = 0
	}
	if cached == len(b) {
		return cached, nil
	}
	n, err := f.ReadAt(b[cached:], at+int64(cached))
	// Drop the pages that were just read from the disk. The kernel keeps any that a process has mapped.
	_ = unix.Fadvise(fd, at+int64(cached), int64(len(b)-cached), unix.FADV_DONTNEED)
	return cached + n, err
}

// Prefetch advises the kernel to start reading the given pages of a memory map.
func Prefetch(mapped []byte) { _ = unix.Madvise(mapped, unix.MADV_WILLNEED) }

// Evict advises the kernel to drop a range of a synced file from the page cache. The parameter mapping is the
// address at which this process has mapped the file. Later reads of the range go to the disk.
func Evict(f *os.File, mapping uintptr, at, size int64) {
	page := int64(os.Getpagesize())
	at, size = at-at%page, (at%page+size+page-1)/page*page
	// The first call drops the pages that were read through the mapping, and the second one drops the others.
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, mapping+uintptr(at), uintptr(size), unix.MADV_PAGEOUT)
	_ = unix.Fadvise(int(f.Fd()), at, size, unix.FADV_DONTNEED)
}

// SyncAndEvict makes a file durable and drops it from the page cache, even if the sync fails.
func SyncAndEvict(f *os.File) error {
	err := f.Sync()
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
	return err
}
