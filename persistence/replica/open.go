package replica

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
)

// ErrDropped means that this node has deleted the replica with the requested replica generation. The caller
// is acting on an outdated placement.
var ErrDropped = errors.New("this replica was dropped: a new one needs a new generation")

// begin opens the replica unless it has been closed already.
func (r *Replica) begin() error {
	r.life.Lock()
	defer r.life.Unlock()
	if r.ctx.Err() != nil {
		return ErrClosed
	}
	if lost := r.host.lost; lost != nil {
		return raftlog.Quarantinef("%v", lost)
	}
	return syncutil.Isolate(r.open)
}

// open reads the replica's log and file, checks them against each other, and adds the replica to the host's
// event loop. It must be called through syncutil.Isolate, because a failed log ends the calling goroutine
// with runtime.Goexit.
func (r *Replica) open() error {
	r.log = r.host.log.Log(r.key, r.timing.LogBytes)
	if err := r.openStore(); err != nil {
		return err
	}
	if r.ctx.Err() != nil { // it may have been dropped during a long check
		return ErrClosed
	}
	at, err := snapshotOf(r.store.Meta())
	if err != nil {
		return err
	}
	r.failures.noteOpen()
	if err := r.start(at, r.config.Bootstrap); err != nil {
		return err
	}
	if r.store.Verified() {
		r.checked.Store(time.Now().UnixNano())
	}
	r.opened.Store(r.store) // publish the store before any callback announces a leadership
	r.splitter.noticeSeal()
	r.spawn(r.runLeaderships)
	r.spawn(func() {
		r.watchLeader(func(now consensus.Role) { r.host.config.OnLeader(r.key.Shard, now.Leader.Node, r.key.Epoch, now.Term) })
	})
	r.spawn(func() {
		for syncutil.Sleep(r.ctx, spread(copyLife/4)) {
			r.snapshotFiles.sweep()
		}
	})
	return nil
}

// openStore opens the shard file, or creates it if the replica is new.
func (r *Replica) openStore() error {
	created, err := r.adoptChildFile()
	if err != nil {
		return err
	}
	if r.log.Diverged() {
		return r.openEmptied()
	}
	config := r.storeConfig()
	exists := !isMissing(config.Path)
	switch {
	case r.log.Dropped():
		return ErrDropped
	case !exists && needsFile(r.log):
		return raftlog.Quarantinef("shard file %s is missing, though its log is there", config.Path)
	case exists && !r.log.Created():
		return raftlog.Quarantinef("the log of shard file %s is missing, so this replica's votes are lost", config.Path)
	case exists:
		mark := r.host.takeCleanMark(config.Path)
		r.checked.Store(mark.Scrubbed)
		if !created && !mark.TrustCache {
			if err := system.DistrustCache(config.Path); err != nil {
				return err
			}
		}
		// The file's name must be durable before the replica votes or trims its log. A split has just renamed it,
		// or an earlier process may have ended between a rename and its sync.
		if err := system.SyncDir(filepath.Dir(config.Path)); err != nil {
			return err
		}
		config.QuickOpen = r.host.quickOpen(r.key)
		config.TestWrite = r.failures.isDown() // otherwise it would rejoin its group only to fail at the first flush
		if created {
			config.QuickOpen = 1 // skip the full check: commands are waiting, and the split has just verified the file
			r.checked.Store(time.Now().UnixNano())
		}
		r.store, err = persistence.Open(config)
		return wrap("open", err)
	}
	r.host.openedBefore.Store(r.key, true)
	r.log.MarkCreated()
	r.store, err = persistence.Create(config)
	return wrap("create", err)
}

// drop deletes a stopped replica. It first deletes the replica's Raft log, and in the same write marks its
// replica generation as dropped. It then deletes the shard file. If a crash prevents that, the node removes
// the file when it next starts.
func (h *Host) drop(key raftlog.Key) error {
	if h.log != nil {
		err := syncutil.Isolate(func() error {
			h.log.Drop(key)
			return nil
		})
		if err != nil {
			return fmt.Errorf("delete log: %w", err)
		}
	}
	// Forget the replica even if its file cannot be deleted, so that a new replica of the shard can be opened.
	h.openedBefore.Delete(key)
	h.mu.Lock()
	delete(h.failures, key)
	h.kept = slices.DeleteFunc(h.kept, func(k raftlog.Key) bool { return k == key })
	h.mu.Unlock()
	return wrap("delete shard file", removeIfThere(h.shardPath(key)))
}

// finishDrops removes any shard files that are left of the replicas that the log marks as dropped. It adds
// the log's other replicas to h.kept.
func (h *Host) finishDrops(log *raftlog.Store) error {
	kept, dropped := log.Replicas()
	h.kept = append(h.kept, kept...)
	for _, key := range dropped {
		if err := removeIfThere(h.shardPath(key)); err != nil {
			return fmt.Errorf("remove the file of a dropped replica: %w", err)
		}
	}
	return nil
}

func removeIfThere(path string) error {
	if err := system.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
