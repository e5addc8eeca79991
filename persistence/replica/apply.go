package replica

import (
	"fmt"
	"io"
	"log/slog"
	"time"

	"writ/base/invariants"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/transport"
)

// machine is the state machine of a group: a shard's store (shardstate.go), or the meta
// state (metastate.go).
type machine interface {
	// apply applies a committed entry of any kind. An error fails the replica.
	apply(e consensus.Entry) (results []error, err error)
	// prefetch is told of entries that are about to be applied.
	prefetch(entries []consensus.Committed)
	// persist makes all applied entries durable.
	persist() error
	// floor returns the index of the last entry that is durable in the state machine.
	floor() uint64
	// snapshot returns the state for sending to a follower. It includes at least the entries up to floor().
	snapshot() (transport.SnapshotHeader, io.ReadCloser, error)
	// size returns the approximate size of a snapshot in bytes.
	size() int64
	// verify checks a snapshot file that was received from the leader. Once the file has passed, the method
	// install durably replaces the replica's state with the file's content.
	verify(path string, announced transport.SnapshotHeader) error
	install(path string, s consensus.Snapshot) error
	// fail marks the replica as failed, so that it stops taking part in its Raft group. It does not block.
	fail(err error)
}

// prefetchEntries is the number of entries whose reads of the disk can overlap.
const prefetchEntries = 64

// applyTask holds entries to apply, and optionally a snapshot to install after them.
type applyTask struct {
	entries []consensus.Committed
	install *received
}

// runApplier is the one goroutine that changes the state machine.
func (g *group) runApplier() {
	for tasks := range g.committed.Batches(g.ctx) {
		for _, task := range tasks {
			err := g.applyAll(task.entries)
			if err == nil && task.install != nil {
				err = g.swapIn(task.install)
			}
			if g.ctx.Err() != nil {
				return
			}
			if err != nil {
				g.machine.fail(err)
				return
			}
		}
	}
}

// applyAll applies committed entries. It refuses a gap or a repetition, after which this replica would differ
// from the others.
func (g *group) applyAll(entries []consensus.Committed) error {
	for i, e := range entries {
		if i%prefetchEntries == 0 && i+1 < len(entries) {
			g.machine.prefetch(entries[i:min(i+prefetchEntries, len(entries))])
		}
		if last := g.applied.Load(); e.Index != last+1 {
			return fmt.Errorf("entry %d was to be applied after entry %d, which is a bug in Writ: please report it", e.Index, last)
		}
		if e.Kind == consensus.KindConfiguration && e.Index > g.members.Load().Index {
			c, err := consensus.DecodeConfiguration(e.Index, e.Data)
			if err != nil {
				return err
			}
			g.members.Store(&c)
		}
		g.supersede(e.Term)
		results, err := g.machine.apply(e.Entry)
		if err != nil {
			return err
		}
		g.applied.Store(e.Index)
		if r, proposed := e.Token.(*request); proposed {
			g.host.snapshotPace.commits.add(time.Since(r.began))
		}
		answer(e.Token, results, nil)
	}
	index := g.applied.Load()
	g.do(func(c *consensus.Core) { c.Applied(index) })
	return nil
}

// swapIn installs a snapshot in three steps. First it notes in the Raft log that an install has begun, then
// it replaces the state, and finally it empties the log. The Raft core allows no other write meanwhile. A
// crash before the state is replaced leaves the replica unchanged. After a later crash, the next start finds
// the note and empties the log.
func (g *group) swapIn(r *received) error {
	g.supersede(r.Term)
	g.log.Installing(r.Index, g.machine.floor())
	if err := g.machine.install(r.path, r.Snapshot); err != nil {
		return fmt.Errorf("install the received file: %w", err)
	}
	if invariants.Enabled {
		invariants.Check(g.logger, checkFloor(r.Index+1, g.machine.floor()))
	}
	g.log.Reset(r.Index)
	g.members.Store(&r.Configuration)
	g.applied.Store(r.Index)
	g.logger.Info("snapshot installed", slog.Uint64("index", r.Index), slog.Uint64("term", r.Term))
	g.do((*consensus.Core).Written)
	answer(r.request, nil, nil)
	return nil
}

// supersede ends this node's leadership of the group if the given term is later than the term in which the
// node leads. It must be called before the state machine applies anything from the given term.
func (g *group) supersede(term uint64) {
	if l := g.leadership.Load(); l != nil && term > l.term {
		l.end(errSuperseded)
	}
}
