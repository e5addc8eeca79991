package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	"writ/internal/format"
	"writ/internal/metachange"
	"writ/internal/platform/durable"
	"writ/internal/util/pause"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/syncutil"
	nodev1 "writ/proto/writ/node/v1"
)

// metaEpoch is the epoch of the meta group.
const metaEpoch = 1

// metaLogShare: the meta group's log may have this fraction of the bytes of a shard's. Every
// node holds it, and replays it at a start.
const metaLogShare = 8

// MetaConfig says which replica of the meta group a host should open.
type MetaConfig struct {
	Generation uint64
	// Bootstrap is the group's first configuration: see ShardConfig.
	Bootstrap []Server
}

// Meta is the node's replica of the meta group: a small state, held in memory and
// changed by compare-and-set. It is safe for concurrent use.
type Meta struct {
	*group
	dir     string // of the snapshots
	state   atomic.Pointer[metaState]
	changed chan struct{}
	saving  sync.Mutex    // one snapshot is written at a time
	saved   atomic.Uint64 // the index of the newest; it only grows
}

// OpenMeta opens the node's replica of the meta group, or creates it if it has
// never existed. Damage to it or to the log is a *LogCorruptionError: an incarnation has one
// such replica in its life, and without it a node cannot do its part.
func (h *Host) OpenMeta(c MetaConfig) (*Meta, error) {
	self := h.server(c.Generation)
	if err := errors.Join(self.Validate(), validateBootstrap(c.Bootstrap, self)); err != nil {
		return nil, fmt.Errorf("open the meta group: %w", err)
	}
	if h.lost != nil {
		return nil, h.lost
	}
	key := raftlog.Key{Shard: metaShard, Epoch: metaEpoch, Generation: c.Generation}
	m := &Meta{changed: make(chan struct{}, 1), dir: filepath.Join(h.config.Dir, metaDir, fmt.Sprint(c.Generation), "snapshots")}
	m.group = h.newGroup(key, m, h.logger.With(slog.String("shard", "meta")))
	if slices.ContainsFunc(h.groups(), func(g *group) bool { return g.key.Shard == metaShard }) {
		return nil, errors.New("open the meta group: it is open already")
	}
	err := syncutil.Isolate(func() error { return m.open(c.Bootstrap) })
	if err == nil {
		err = h.setMeta(m)
	}
	if err != nil {
		failure := h.log.Err()
		if own := m.failure.Load(); failure == nil && own != nil {
			failure = *own
		}
		if failure != nil {
			err = fmt.Errorf("%w (%w)", failure, syncutil.ErrEnded)
		}
		return nil, errors.Join(asLogCorruption(fmt.Errorf("open the meta group: %w", err)), m.stop())
	}
	return m, nil
}

func (h *Host) setMeta(m *Meta) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return ErrClosed
	}
	h.meta = m
	return nil
}

func (m *Meta) open(bootstrap []Server) error {
	m.timing.LogBytes /= metaLogShare
	m.log = m.host.log.Log(m.key, m.timing.LogBytes)
	if err := m.openDir(filepath.Dir(m.dir)); err != nil {
		return err
	}
	s, err := m.newestSnapshot()
	if err != nil {
		return err
	}
	m.state.Store(s)
	m.saved.Store(s.Index)
	if err := m.start(s.Snapshot, bootstrap); err != nil {
		return err
	}
	m.spawn(func() { m.watchLeader(func(consensus.Role) { syncutil.Signal(m.changed) }) })
	return nil
}

// openDir looks for the replica's directory. Like a shard's file it must be there exactly
// if the log remembers the replica.
func (m *Meta) openDir(dir string) error {
	_, statErr := os.Stat(dir)
	switch exists := !errors.Is(statErr, os.ErrNotExist); {
	case exists && !m.log.Created():
		return raftlog.Quarantinef("the log of the meta group is missing, so this replica's votes are lost")
	case !exists && !m.log.Pristine():
		return missing(dir)
	case !exists:
		m.log.MarkCreated()
	}
	return durable.MkdirAll(m.dir, 0o750)
}

// missing is what to say of a replica's directory that is not there though the
// log remembers the replica. If there is nothing beside it either, it is not
// damage: the directory above may be a disk that is not mounted, and its
// content intact.
func missing(dir string) error {
	above := filepath.Dir(dir)
	beside, err := os.ReadDir(above)
	switch {
	case err != nil && !errors.Is(err, os.ErrNotExist):
		return err
	case len(beside) > 0:
		return raftlog.Quarantinef("the directory %s is missing, though its log is there", dir)
	}
	return fmt.Errorf("the log remembers this node's replica of the meta group, but its directory %s is missing or empty: the disk may not be mounted; bring the directory back in its latest state, %s", above, clearAdvice)
}

// ActiveFormat is the active format of a state.
func ActiveFormat(s *nodev1.MetaState) uint32 { return max(s.GetActiveFormat(), format.Base) }

// State is the content as applied here. It must not be changed.
func (m *Meta) State() *nodev1.MetaState { return m.state.Load().content }

// Changed has a value after the state or the leader has changed: the latest wins.
// It serves one reader.
func (m *Meta) Changed() <-chan struct{} { return m.changed }

// Leader is the node believed to lead, "" for none.
func (m *Meta) Leader() string { return m.view().Leader.Node }

// IsLeader reports whether this node leads the group. Update finds out for sure.
func (m *Meta) IsLeader() bool { return m.view().Leads }

// AddVoter gives a server its vote, and takes it in before if it is not in yet.
func (m *Meta) AddVoter(ctx context.Context, s Server) error {
	if err := m.AddLearner(ctx, s); err != nil {
		return err
	}
	return m.Promote(ctx, s)
}

// Ready reports whether the replica takes part, and if not why.
func (m *Meta) Ready() (ok bool, reason string) {
	if failure := m.failure.Load(); failure != nil {
		return false, "failed: " + (*failure).Error()
	}
	if why := m.hangs(); why != "" {
		return false, string(Suspended) + ": " + why
	}
	return m.caughtUp()
}

// Update changes the state: fn is given a copy to change, which is committed if
// nothing else has changed the state meanwhile; otherwise it is tried again until
// the context ends. An error of fn ends it. On a node that does not lead, the
// error is entity.NotExecuted with the detail "leader".
func (m *Meta) Update(ctx context.Context, fn func(*nodev1.MetaState) error) error {
	for {
		done, err := m.tryUpdate(ctx, fn)
		if done || err != nil {
			return err
		}
		if !pause.For(ctx, retryTermStart) {
			return fmt.Errorf("update the meta state: %w", ctx.Err())
		}
	}
}

func (m *Meta) tryUpdate(ctx context.Context, fn func(*nodev1.MetaState) error) (done bool, err error) {
	v := m.view()
	if !v.Leads {
		return false, m.errNotLeader()
	}
	base := m.State()
	next := proto.CloneOf(base)
	if err := fn(next); err != nil {
		return false, err
	}
	command, err := metachange.Encode(base, next)
	if command == nil {
		return err == nil, wrap("encode the meta state", err)
	}
	r := m.submit(v.Term, command)
	if err := m.await(ctx, r); err != nil {
		if errors.Is(err, consensus.ErrNotLeader) {
			return false, m.errNotLeader()
		}
		e, _ := answerTo(err)
		return false, e
	}
	return len(r.results) == 0, nil // else metachange.ErrOutdated
}

// metaShard is the shard number of the meta group in keys and messages.
const metaShard = raftlog.MetaShard
