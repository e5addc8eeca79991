// Package syncutil has the helpers for goroutines that the standard library lacks: pauses, long-held locks, queues, and
// calls that may panic or hang.
package syncutil
