//go:build linux && !portable

package system

import (
	"errors"
	"os"
	"syscall"
)

// Allocate gives the first size bytes of a file real blocks, and keeps what they hold.
func Allocate(f *os.File, size int64) error {
	err := syscall.Fallocate(int(f.Fd()), 0, 0, size)
	if errors.Is(err, errors.ErrUnsupported) { // by the file system
		return fill(f, size)
	}
	return err
}

// SyncData makes what was written to a file durable.
func SyncData(f *os.File) error { return syscall.Fdatasync(int(f.Fd())) }
