//go:build unix

package system

import (
	"errors"
	"fmt"
	"math"
	"os"
	"syscall"
	"time"
)

const (
	// ErrAddrInUse is the error of listening on a port that is taken.
	ErrAddrInUse = syscall.EADDRINUSE
	// ErrConnReset is the error of a connection that the peer has reset.
	ErrConnReset = syscall.ECONNRESET
	// ErrReadOnly is the error of writing to a read-only file system.
	ErrReadOnly = syscall.EROFS
	// MapExtendsFile says that a file must be as long as its memory map.
	MapExtendsFile = false
	// RenamesOpenFiles says that a rename can move or replace a file that is open.
	RenamesOpenFiles = true
)

// Check returns nil, because nodes can run on this system.
func Check() error { return nil }

// CheckServer returns nil, because this system has the signals and synced directories that the given subcommand needs.
func CheckServer(string) error { return nil }

// IsDiskFull reports whether a write has failed for lack of disk space or quota.
func IsDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// IsDiskFault reports whether an operation has failed because of the device, or because that has become read-only.
func IsDiskFault(err error) bool { return errors.Is(err, syscall.EIO) || errors.Is(err, ErrReadOnly) }

// TryLock takes an exclusive lock on a file, and returns false if another process holds it. The lock is
// released when the file is closed or the process exits.
func TryLock(f *os.File) (bool, error) {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}

// Space returns the number of bytes that this process can still use in the file system that holds a
// directory, and the total size of that file system.
func Space(dir string) (free, total uint64, err error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return 0, 0, fmt.Errorf("space of the disk that holds %s: %w", dir, err)
	}
	return uint64(st.Bavail) * uint64(st.Bsize), st.Blocks * uint64(st.Bsize), nil //nolint:unconvert // other systems have other types
}

// OpenForMap opens an existing file for reading, writing and mapping.
func OpenForMap(path string) (*os.File, error) { return os.OpenFile(path, os.O_RDWR, 0) }

// Map maps the first size bytes of a file into memory. The mapping is shared, so writes to it survive a crash
// of the process.
func Map(f *os.File, size int) ([]byte, error) {
	return syscall.Mmap(int(f.Fd()), 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_SHARED)
}

// Unmap releases the result of [Map].
func Unmap(mapped []byte) error { return syscall.Munmap(mapped) }

// WhileShared calls an operation on a file once. On Windows, it waits for other handles that are in the way.
func WhileShared(operation func() error) error { return operation() }

// AwaitLock makes one attempt to take a lock. On Windows, it waits for the lock of a process that has just ended.
func AwaitLock(try func() (bool, error)) (bool, error) { return try() }

// ProcessorTime returns the user and system CPU time that this process has used.
func ProcessorTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for wrong arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// OpenFilesMax returns how many files and connections this process may have open.
func OpenFilesMax() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}

// RestrictToOwner does nothing, because the mode of a file or directory says who may read it.
func RestrictToOwner(string) error { return nil }
