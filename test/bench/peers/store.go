package main

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"sync"
)

// store does Writ's unit of work on a peer, in three durable steps. No faults are made
// here, so any error ends the run, and nothing recovers from one.
type store interface {
	caller
	// relay takes events in batches, for ever. One transaction records their keys and adds
	// them to their statements; another one takes them out of the outbox.
	relay(ctx context.Context) error
	// audit reads back what is stored, in pieces.
	audit(ctx context.Context) (audit, error)
}

const (
	relays     = 2
	relayBatch = 100
	auditPiece = 5000
)

// command is a key of 16 bytes, an account of 4, an amount of 1 and the payload. The same
// bytes are its event, which goes to the statement with the account's number.
type command []byte

const commandHead = 21

func (c command) key() [16]byte { return [16]byte(c) }
func (c command) name() string  { return hex.EncodeToString(c[:16]) }
func (c command) entity() int   { return int(binary.LittleEndian.Uint32(c[16:]) % uint32(entities)) }
func (c command) effect() tally { return tally{1, int64(c[20])} }

// tally is the state of an account or statement, and the answer to a command.
type tally struct{ Count, Sum int64 }

func (t tally) plus(u tally) tally { return tally{t.Count + u.Count, t.Sum + u.Sum} }

func (t tally) bytes() []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(make([]byte, 0, 16), uint64(t.Count)), uint64(t.Sum))
}

func tallyOf(b []byte) tally {
	return tally{int64(binary.LittleEndian.Uint64(b)), int64(binary.LittleEndian.Uint64(b[8:]))}
}

// audit is the content of a store, summed up.
type audit struct {
	Accounts, Statements tally
	// Keys are those of commands and those of applied events.
	Keys, Outbox int64
}

// cached is the service's copy of a stored tally. Every write is conditional on its revision.
type cached struct {
	mu sync.Mutex
	tally
	revision int64
}

// gather waits for one item and takes those that wait behind it.
func gather[T any](in <-chan T, most int) []T {
	batch := []T{<-in}
	for len(batch) < most {
		select {
		case item := <-in:
			batch = append(batch, item)
		default:
			return batch
		}
	}
	return batch
}

// repeat runs each step again and again, side by side, and returns the first error. The
// process ends then, and the other steps with it.
func repeat(steps ...func() error) error {
	failed := make(chan error, len(steps))
	for _, step := range steps {
		go func() {
			var err error
			for err == nil {
				err = step()
			}
			failed <- err
		}()
	}
	return <-failed
}
