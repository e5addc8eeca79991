//go:build !unix && !windows

package system

import (
	"errors"
	"math"
	"os"
	"runtime"
	"syscall"
	"time"
)

// These constants are described in unix.go.
const (
	ErrAddrInUse     = syscall.EADDRINUSE
	ErrConnReset     = syscall.ECONNRESET
	ErrReadOnly      = syscall.EROFS
	MapExtendsFile   = false
	RenamesOpenFiles = true
)

var errNoNodes = errors.New("nodes run on Linux, macOS and Windows, not on " + runtime.GOOS + ": here are the Go client and the commands that talk to a cluster")

// Check returns an error, because nodes cannot run on this system.
func Check() error { return errNoNodes }

// CheckServer is like Check.
func CheckServer(string) error { return errNoNodes }

// IsDiskFull returns false, because no node runs on this system.
func IsDiskFull(error) bool { return false }

// IsDiskFault returns false, because no node runs on this system.
func IsDiskFault(error) bool { return false }

// TryLock always fails on this system.
func TryLock(*os.File) (bool, error) { return false, errNoNodes }

// Space always fails on this system.
func Space(string) (free, total uint64, err error) { return 0, 0, errNoNodes }

// OpenForMap always fails on this system.
func OpenForMap(string) (*os.File, error) { return nil, errNoNodes }

// Map always fails on this system.
func Map(*os.File, int) ([]byte, error) { return nil, errNoNodes }

// Unmap always fails on this system.
func Unmap([]byte) error { return errNoNodes }

// WhileShared calls an operation once.
func WhileShared(operation func() error) error { return operation() }

// AwaitLock makes one attempt to take a lock.
func AwaitLock(try func() (bool, error)) (bool, error) { return try() }

// ProcessorTime returns 0, because the CPU time is unknown on this system.
func ProcessorTime() time.Duration { return 0 }

// OpenFilesMax returns a large number, because the limit is unknown on this system.
func OpenFilesMax() int { return math.MaxInt32 }

// RestrictToOwner does nothing.
func RestrictToOwner(string) error { return nil }
