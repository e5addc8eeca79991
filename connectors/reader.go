package connectors

import "context"

// Reader reads a system that keeps records in order. It keeps no position of its own, and
// writes nothing there.
type Reader interface {
	// Describe says what is read, and names the secrets that this needs.
	Describe() (target string, secrets []string)
	// Check reports what would keep Read from beginning.
	Check(ctx context.Context) error
	// Read calls take with the records after the positions, and now and then with none while
	// all is well. It ends at the first error, or with nil if it must begin again.
	Read(ctx context.Context, positions map[string]string, take func([]Record) error) error
}

// Record is one message that comes in.
type Record struct {
	// Position is where the reading of Stream, a partition or a table, goes on after it.
	Stream, Position string
	// Name tells a person where to find it. A record without one only moves the position.
	Name      string
	Key, Type string
	Body      []byte
	// Err says why there is nothing to read.
	Err error
}
