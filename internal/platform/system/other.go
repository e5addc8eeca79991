//go:build !unix

package system

import (
	"errors"
	"math"
	"os"
	"runtime"
	"time"
)

var errNoNodes = errors.New("nodes run on Linux and macOS, not on " + runtime.GOOS + ": here are the Go client and the commands that talk to a cluster")

// Check says why nodes cannot run on this system.
func Check() error { return errNoNodes }

// TryLock fails.
func TryLock(*os.File) (bool, error) { return false, errNoNodes }

// Space fails.
func Space(string) (free, total uint64, err error) { return 0, 0, errNoNodes }

// Map fails.
func Map(*os.File, int) ([]byte, error) { return nil, errNoNodes }

// ProcessorTime is not known.
func ProcessorTime() time.Duration { return 0 }

// OpenFilesMax is not known.
func OpenFilesMax() int { return math.MaxInt32 }
