package shardfile

import (
	"errors"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
	"syscall"

	"writ/persistence/internal/layout"
)

// CorruptionError reports that a shard file is truncated, damaged, not a shard file, or the file of
// another shard. A replica must not serve or vote with such a file. The replica is replaced by a new one,
// with a new replica generation.
type CorruptionError struct {
	// Path is the file's path.
	Path string
	// What describes the problem.
	What string
	// Err is the underlying error, or nil.
	Err error
	// Stack is the stack trace of the read that panicked, or nil.
	Stack []byte
}

func (e *CorruptionError) Error() string {
	text := "shard file " + e.Path + ": " + e.What
	if e.Err != nil {
		text += ": " + e.Err.Error()
	}
	return text
}

// Unwrap returns the underlying error.
func (e *CorruptionError) Unwrap() error { return e.Err }

// ReadError reports that the operating system could not read a shard file. The file may be intact, and readable later.
type ReadError struct {
	Path string
	Err  error
}

func (e *ReadError) Error() string {
	return "shard file " + e.Path + ": the disk has failed a read: " + e.Err.Error()
}

// Unwrap returns the underlying error.
func (e *ReadError) Unwrap() error { return e.Err }

// BugError reports a panic that says nothing about the shard file.
type BugError struct {
	Path  string
	Err   error
	Stack []byte
}

func (e *BugError) Error() string {
	return "shard file " + e.Path + ": a bug in Writ has ended an access, please report it: " + e.Err.Error()
}

// FromSystem reports whether a system call has returned an error.
func FromSystem(err error) bool {
	_, ok := errors.AsType[syscall.Errno](err)
	return ok
}

// blame returns the error of a read or a check as a *ReadError, or else as a *CorruptionError.
func blame(path, what string, err error, stack []byte) error {
	if FromSystem(err) {
		return &ReadError{Path: path, Err: err}
	}
	return &CorruptionError{Path: path, What: what, Err: err, Stack: stack}
}

// Guard calls access, and turns a panic or a memory fault in the calling goroutine into a *CorruptionError, a
// *ReadError or a *BugError. A *layout.MissError is returned as it is.
func Guard(path string, access func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *layout.MissError:
			err = r
		case interface{ Addr() uintptr }: // the disk has failed or the file was truncated; a check tells which
			err = &ReadError{Path: path, Err: errMapFault}
		case runtime.Error:
			err = unplanned(path, r)
		case error: // this is how readers report errors
			err = blame(path, "cannot be read", r, debug.Stack())
		default:
			err = unplanned(path, fmt.Errorf("%v", r))
		}
	}()
	return access()
}

var errMapFault = errors.New("a page of its memory map is not available")

// unverifiedReaders matches the functions that use bytes which no checksum has covered.
var unverifiedReaders = regexp.MustCompile(`/bbolt[./]|/persistence/internal/(boltcheck|codec|oldlayout)[./]`)

// unplanned judges the panic in progress, such as an index out of range, by the function that has raised it.
func unplanned(path string, cause error) error {
	const skipped = 3 // runtime.Callers, this function, and the one that Guard defers
	var callers [32]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(skipped, callers[:])])
	for {
		frame, more := frames.Next()
		switch {
		case unverifiedReaders.MatchString(frame.Function):
			return blame(path, "cannot be read", cause, debug.Stack())
		case !more || strings.Contains(frame.Function, "writ/"):
			return &BugError{Path: path, Err: cause, Stack: debug.Stack()}
		}
	}
}
