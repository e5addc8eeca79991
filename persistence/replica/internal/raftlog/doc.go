// Package raftlog stores the Raft logs and votes of all groups of a node in one pebble database.
//
// A [Store] is the database, and a [Log] is one replica's part of it. A [Batch] writes for several logs with
// one sync.
//
// pebble cannot continue after a failed write, so the first failure of a store is final. Every goroutine
// that uses the store from then on is ended with runtime.Goexit, which runs its deferred calls. A caller that
// must survive this wraps its calls in syncutil.Isolate.
package raftlog
