// Package keyindex stores the idempotency keys of a packed file with their outcomes, and finds them again.
//
// Keys are grouped into generations by the time at which they expire, and each generation has its own bbolt
// bucket. Outcomes are appended to it in compressed blocks (outcomes.go), and indexed by sorted runs of key
// hashes (runs.go). Each run has filters, so that a new key rarely needs a read of the file.
//
// Like bbolt, the readers of this package panic if the file is corrupt. Callers must recover.
package keyindex
