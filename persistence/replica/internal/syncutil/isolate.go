package syncutil

import (
	"errors"
	"fmt"
	"time"
)

// PanicError is a panic that was caught in pebble or a core, which panic on
// invalid data.
type PanicError struct{ cause any }

func (p *PanicError) Error() string { return fmt.Sprintf("panic: %v", p.cause) }

// Unwrap returns the cause.
func (p *PanicError) Unwrap() error {
	err, _ := p.cause.(error)
	return err
}

// Recover runs pebble or a core, and turns a panic into a
// *panicked: while the log is opened that is damage.
func Recover(f func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = &PanicError{cause: p}
		}
	}()
	return f()
}

// ErrEnded is the result of an operation whose goroutine ended in it.
var ErrEnded = errors.New("the log store has failed")

// Isolate runs f in a goroutine of its own and waits for it, so that neither a
// panic nor a Goexit inside f reaches the caller. The panic is a plain error: it may
// be a mistake of this program, which says nothing of the data.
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

// Within runs f and gives up waiting for it after a time.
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
