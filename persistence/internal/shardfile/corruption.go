package shardfile

import (
	"fmt"
	"runtime/debug"

	"writ/persistence/internal/layout"
)

// CorruptionError reports that a shard file is truncated, unreadable, not a shard file, or the file of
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

// Guard calls access, and turns a panic or a memory fault in the calling goroutine into a
// *CorruptionError. bbolt panics on invalid pages, and reading its memory map faults if the file is
// truncated or the disk fails. A *layout.MissError is returned as it is.
func Guard(path string, access func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch r := recover().(type) {
		case nil:
		case *layout.MissError:
			err = r
		default:
			cause, ok := r.(error)
			if !ok {
				cause = fmt.Errorf("%v", r)
			}
			err = &CorruptionError{Path: path, What: "cannot be read", Err: cause, Stack: debug.Stack()}
		}
	}()
	return access()
}
