package raftlog

import (
	"github.com/cockroachdb/pebble/v2"

	"writ/persistence/consensus"
)

// Batch collects the writes of several logs, so that one sync makes all of them durable.
type Batch struct {
	store  *Store
	writes *pebble.Batch
}

// NewBatch returns an empty batch.
func (l *Store) NewBatch() Batch { return Batch{l, l.db.NewBatch()} }

// Add adds a write to one log.
func (b Batch) Add(l *Log, w consensus.Write) { l.stage(b.writes, w) }

// Put adds a named value of one log.
func (b Batch) Put(l *Log, name string, value []byte) { l.set(b.writes, name, value) }

// Full reports whether the batch should be committed before more is added. A larger batch could take so long
// to commit that the node's watchdog would conclude that the disk hangs.
func (b Batch) Full() bool { return b.writes.Len() > MemTableBytes/4 }

// Commit writes the batch and syncs it. The batch must not be used afterwards.
func (b Batch) Commit() { b.store.commit(b.writes) }
