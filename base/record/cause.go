package record

import (
	"crypto/sha256"
	"encoding/binary"
)

// This file computes the causes of events.
//
// An event's cause is a hash of what led to the event: a command's key, an occurrence of a timer, or a source's record,
// plus the chain of events since then. It includes no version, sequence number or clock reading, unless the command has
// no key. A restored cluster that repeats the work therefore computes the same cause. Sinks derive their idempotency
// keys from causes. Receivers remember those keys, so the input of the hash must never change.

const size = 16

// Cause hashes an earlier cause, a number and some texts. Each part is prefixed with its length, so that
// different arguments never produce the same input.
func Cause(earlier []byte, number uint64, texts ...string) []byte {
	b := append(binary.AppendUvarint(make([]byte, 0, 256), uint64(len(earlier))), earlier...)
	b = binary.AppendUvarint(b, number)
	for _, text := range texts {
		b = append(binary.AppendUvarint(b, uint64(len(text))), text...)
	}
	sum := sha256.Sum256(b)
	return append(make([]byte, 0, size), sum[:size]...)
}
