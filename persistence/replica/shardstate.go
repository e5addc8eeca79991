package replica

import (
	"fmt"
	"io"
	"reflect"

	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
	recordv1 "writ/proto/writ/record/v1"
)

// A shard's state machine is its store, and its snapshot is the shard file itself.
var _ machine = (*Replica)(nil)

func (r *Replica) apply(e consensus.Entry) (results []error, err error) {
	r.applying.Store(e.Index)
	switch e.Kind {
	case consensus.KindCommand:
		before := r.store.ClientCommands()
		changes := r.store.Progress().Changes
		results, err = r.store.Apply(e.Index, e.Term, e.Data)
		if after := r.store.Progress().Changes; after > changes {
			r.host.config.Tasks.CountChanges(after - changes)
		}
		if after := r.store.ClientCommands(); after > before && !r.view().Leads { // a leader has counted the calls themselves
			r.host.config.Tasks.CountCalls(after - before)
		}
		r.splitter.noticeSeal()
	case consensus.KindConfiguration:
		r.store.SetConfiguration(e.Index, e.Data)
	case consensus.KindEmpty:
	}
	switch unflushed, limit := r.store.UnflushedBytes(), r.host.config.UnflushedMax; {
	case err != nil:
	case (unflushed > limit || r.store.Backlogged()) && !r.view().Leads:
		// On a follower, wait for a flush, so that the unflushed changes cannot exceed their memory limit
		// while it catches up on the log. A leader need not wait, because admission control slows its clients
		// down.
		err = r.persist()
	case unflushed > limit:
		err = fmt.Errorf("%d bytes are applied but not in the shard file: %w", unflushed, errBacklog)
	}
	return results, err
}

func (r *Replica) prefetch(entries []consensus.Committed) {
	r.store.Prefetch(func(yield func([]byte) bool) {
		for _, e := range entries {
			if e.Kind == consensus.KindCommand && !yield(e.Data) {
				return
			}
		}
	})
}

func (r *Replica) persist() error { return r.store.AwaitFlush(r.ctx) }

func (r *Replica) floor() uint64 {
	index, _ := r.store.FlushedIndex()
	return index
}

func (r *Replica) snapshot() (transport.SnapshotHeader, io.ReadCloser, error) {
	return r.snapshotFiles.open(r.ctx)
}

func (r *Replica) size() int64 { return r.FileBytes() }

// verify checks that a file is intact, belongs to this cluster and shard, and is the announced snapshot.
func (r *Replica) verify(path string, announced transport.SnapshotHeader) error {
	meta, err := persistence.Verify(path, r.storeConfig())
	if err != nil {
		return err
	}
	s, err := snapshotOf(meta)
	if err == nil && !reflect.DeepEqual(s, announced.Snapshot) {
		err = fmt.Errorf("the received file is at %v, but the sender announced %v", s, announced.Snapshot)
	}
	return err
}

func (r *Replica) install(path string, _ consensus.Snapshot) error {
	defer r.splitter.noticeSeal()
	return r.store.ReplaceVerified(path)
}

// snapshotOf returns the Raft index, term and membership that a shard file's header records.
func snapshotOf(meta *recordv1.ShardMeta) (consensus.Snapshot, error) {
	c, err := consensus.DecodeConfiguration(meta.GetConfigurationIndex(), meta.GetConfiguration())
	if err != nil {
		err = raftlog.Quarantinef("the group's configuration in the shard file: %v", err)
	}
	return consensus.Snapshot{Index: meta.GetIndex(), Term: meta.GetTerm(), Configuration: c}, err
}
