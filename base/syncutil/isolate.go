package syncutil

import (
	"errors"
	"fmt"
	"time"
)

// PanicError is a panic that [Recover] has caught. pebble and the Raft core panic on invalid data.
type PanicError struct{ cause any }

func (p *PanicError) Error() string { return fmt.Sprintf("panic: %v", p.cause) }

// Unwrap returns the cause.
func (p *PanicError) Unwrap() error {
	err, _ := p.cause.(error)
	return err
}

// Recover calls f, and returns a panic in it as a *PanicError.
func Recover(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{cause: p}
		}
	}()
	return f()
}

// ErrEnded is returned for an operation that could not finish because the Raft log store has failed. A failed
// store ends every goroutine that uses it with runtime.Goexit.
var ErrEnded = errors.New("the log store has failed")

// Isolate runs f in its own goroutine and waits for it, so that neither a panic nor a Goexit in f reaches the
// caller. It returns a panic as a plain error, not a *PanicError, because the cause may be a bug and not
// corrupt data.
func Isolate(f func() error) error {
	result := make(chan error, 1)
	go func() {
		defer close(result)
		defer func() {
			if p := recover(); p != nil {
				result <- fmt.Errorf("panic: %v", p)
			}
		}()
		result <- f()
	}()
	err, returned := <-result
	if !returned {
		return ErrEnded
	}
	return err
}

// Within runs f, and returns an error if it has not finished within limit.
func Within(limit time.Duration, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-time.After(limit):
		return fmt.Errorf("did not stop within %v", limit)
	}
}
