package replica

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"slices"
	"time"

	"writ/base/fault"
	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// During a split, the node that led the parent shard requests votes in each child shard every
// campaignInterval. It must repeat the requests because other nodes drop them until they have created the
// child. After campaignLimit, the usual election timer takes over.
const (
	campaignInterval = 5 * time.Millisecond
	campaignLimit    = time.Second
)

// maxRetireDelay limits how long a backup can delay the deletion of a shard that has split, so that a stuck
// backup cannot fill the disk.
const maxRetireDelay = time.Hour

// stableSplitRange is the key under which a parent shard's log stores the parent's hash range, once this node
// has created the children. The range is needed to reopen the parent after it has been removed from the
// placement.
const stableSplitRange = "writ/split-range"

// childFile is a child's finished shard file under its temporary name, with its index and term.
type childFile struct {
	path        string
	index, term uint64
	kept        map[string]raftlog.Hold // the log entries to retain for the backups that are reading the parent's log
}

// createChildren creates and opens this node's replicas of the child shards that a Seal record names. A
// replica that already exists is opened without being created again, so the call can be repeated after a
// failure or a restart.
func (s *splitter) createChildren(seal *recordv1.Seal) error {
	r, h := s.replica, s.replica.host
	s.report(func(st *SplitStatus) { st.Phase = SplitSealed })
	if err := h.config.splitPoint(fault.AfterSeal); err != nil {
		return err
	}
	children := persistence.ChildrenOf(seal)
	var own []ShardConfig
	needed := false
	for i := range children {
		c := &children[i]
		members, err := consensus.DecodeConfiguration(seal.Index+1, c.Configuration)
		if err != nil {
			return fmt.Errorf("members of shard %d: %w", c.Shard, err)
		}
		c.Path = s.childPath(c.Shard)
		config, ok := h.childConfig(Child{c.Shard, c.Range, members.Voters}, r.key.Epoch)
		if !ok {
			continue
		}
		c.Generation, own = config.Generation, append(own, config)
		if err := syncutil.Isolate(func() error {
			needed = needed || h.neverCreated(h.log.Log(raftlog.Key{Shard: c.Shard, Epoch: r.key.Epoch, Generation: c.Generation}, 0))
			return nil
		}); err != nil {
			return err
		}
	}
	if needed {
		defer func() { _, _ = os.Remove(children[0].Path), os.Remove(children[1].Path) }() // remove the files that no replica has adopted
		if err := s.finish(children); err != nil {
			return err
		}
	}
	s.discard()
	for i, c := range own {
		if i > 0 {
			if err := h.config.splitPoint(fault.BetweenChildren); err != nil {
				return err
			}
		}
		var from *childFile
		if needed {
			from = &childFile{s.childPath(c.Shard), seal.Index + 1, seal.Term + 1, r.log.HoldsForChild(seal.Index + 2)}
		}
		if err := h.openChild(c, from, r.view().Leads); err != nil {
			return err
		}
	}
	if err := syncutil.Isolate(func() error {
		r.log.Put(stableSplitRange, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, r.config.Range.First), r.config.Range.Last))
		return nil
	}); err != nil {
		return err
	}
	r.logger.Info("shard split", slog.Any("first_child", children[0].Shard), slog.Any("second_child", children[1].Shard), slog.Uint64("index", seal.Index))
	s.report(func(st *SplitStatus) { *st = SplitStatus{Phase: SplitCreated, Percent: 100} })
	return nil
}

// finish completes the shard files of the two children. If they have not been copied from the parent yet, it
// copies them first.
func (s *splitter) finish(children [2]persistence.Child) error {
	if s.childFiles == nil {
		if err := s.prepare(children); err != nil {
			return err
		}
	}
	childFiles := s.childFiles
	s.childFiles = nil
	return childFiles.Finish(children)
}

// childConfig returns the configuration for opening this node's replica of a child shard, with the generation
// that the split assigned to it. It returns false if the node is not among the child's members, already has
// the child open, or has a replica of the child with a later generation.
func (h *Host) childConfig(c Child, epoch uint64) (ShardConfig, bool) {
	i := slices.IndexFunc(c.Members, func(s Server) bool { return s == h.server(s.Generation) })
	if i < 0 || h.Replica(c.Shard) != nil || h.Kept(c.Shard, epoch) > c.Members[i].Generation {
		return ShardConfig{}, false
	}
	return ShardConfig{Shard: c.Shard, Range: c.Range, Epoch: epoch, Generation: c.Members[i].Generation}, true
}

// openChild opens this node's replica of a child shard in a split, unless it is already open or was dropped.
func (h *Host) openChild(c ShardConfig, from *childFile, campaign bool) error {
	switch err := h.open(c, from); {
	case errors.Is(err, ErrHeld) || errors.Is(err, ErrDropped):
		return nil
	case err != nil:
		return err
	}
	if child := h.Replica(c.Shard); campaign && child != nil && child.Store() != nil {
		child.spawn(child.campaignEarly)
	}
	h.config.OnChild(c)
	return nil
}

func (g *group) campaignEarly() {
	for until := time.Now().Add(campaignLimit); g.view().Leader.Node == "" && time.Now().Before(until); {
		g.do((*consensus.Core).CampaignIfNew)
		if !syncutil.Sleep(g.ctx, campaignInterval) {
			return
		}
	}
}

// reopenChildren opens those child shards of a split whose files exist on this node. It does not wait for the
// parent shard, because after a restart the parent may need to elect a leader before it applies its Seal
// record again.
func (h *Host) reopenChildren(s *Split) error {
	var errs []error
	for _, child := range s.Children {
		if c, ok := h.childConfig(child, s.Epoch); ok && h.hasFile(raftlog.Key{Shard: c.Shard, Epoch: c.Epoch, Generation: c.Generation}) {
			errs = append(errs, h.openChild(c, nil, false))
		}
	}
	return errors.Join(errs...)
}

func (h *Host) hasFile(key raftlog.Key) bool {
	_, err := os.Stat(h.shardPath(key))
	return !errors.Is(err, os.ErrNotExist)
}

// neverCreated reports whether a replica is new, which means that it has no shard file, has never voted or
// acknowledged an entry, and was not dropped. Only such a replica may start from the file that a split
// prepared.
func (h *Host) neverCreated(l *raftlog.Log) bool {
	return !h.hasFile(l.Key()) && !l.Dropped() && (l.Pristine() || l.OnlySeeded())
}

// adoptChildFile installs the file that a split has prepared (r.childFile) as the replica's shard file. It
// does so only for a new replica (see Host.neverCreated). It initializes the replica's log before it moves
// the file. Otherwise a crash could leave a file without a log, and the next start would conclude that the
// replica has lost its log, and its Raft votes with it. The caller must sync the directory.
func (r *Replica) adoptChildFile() (created bool, err error) {
	point := r.host.config.splitPoint
	created = r.childFile != nil && r.host.neverCreated(r.log)
	if created {
		r.log.Seed(r.childFile.index, r.childFile.term)
		r.log.Inherit(r.childFile.kept)
		if err := point(fault.ChildSeeded); err != nil {
			return false, err
		}
		if err := system.Rename(r.childFile.path, r.path()); err != nil {
			return false, err
		}
		if err := point(fault.ChildRenamed); err != nil {
			return false, err
		}
	}
	return created, nil
}

// Held returns, in ascending order, the shards of which this node has a replica, whether open or only on
// disk.
func (h *Host) Held() []uint32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	shards := make([]uint32, 0, len(h.replicas)+len(h.kept))
	for shard := range h.replicas {
		shards = append(shards, shard)
	}
	for _, key := range h.kept {
		if key.Shard != metaShard {
			shards = append(shards, key.Shard)
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards)
}

// Retire deletes this node's replica of a shard whose split has finished, whether it is open or not. While a
// backup still needs the shard's log, Retire does nothing and returns false. After maxRetireDelay, it deletes
// the replica anyway.
func (h *Host) Retire(shard uint32) (gone bool, err error) {
	if err := h.reopenParent(shard); err != nil {
		h.logger.Warn("a backup may need the log of a shard that has split, but it cannot be opened", slog.Any("error", err))
	}
	if r := h.Replica(shard); r != nil && r.Store() != nil {
		last := uint64(math.MaxUint64)
		if seal := r.Store().Seal(); seal != nil {
			last = seal.Index
		}
		if r.log.Keeps(last) {
			if r.splitter.retiringFor() < maxRetireDelay {
				return false, nil
			}
			r.logger.Warn("dropping a shard that has split, although a backup has not read all of its log")
		}
	}
	if err := h.config.splitPoint(fault.DropParent); err != nil {
		return false, err
	}
	err = h.Drop(shard)
	h.mu.Lock()
	kept := slices.Clone(h.kept)
	h.mu.Unlock()
	for _, key := range kept {
		if key.Shard == shard && err == nil {
			err = wrap(fmt.Sprintf("drop shard %d", shard), h.drop(key))
		}
	}
	return err == nil, err
}

// reopenParent reopens the parent shard of a finished split after a restart, if a backup still needs its log.
// Otherwise, in a rolling restart just after a split, each node would delete the parent, and the backup could
// never read the parent's last entries.
func (h *Host) reopenParent(shard uint32) error {
	h.mu.Lock()
	kept := slices.Clone(h.kept)
	h.mu.Unlock()
	i := slices.IndexFunc(kept, func(key raftlog.Key) bool { return key.Shard == shard })
	if i < 0 || h.log == nil || h.Replica(shard) != nil {
		return nil
	}
	var hashes []byte
	if err := syncutil.Isolate(func() error {
		if l := h.log.Log(kept[i], 0); l.Keeps(math.MaxUint64) {
			hashes = l.Value(stableSplitRange)
		}
		return nil
	}); err != nil || len(hashes) != 16 {
		return err
	}
	return h.Open(ShardConfig{
		Shard: shard, Epoch: kept[i].Epoch, Generation: kept[i].Generation,
		Range: sharding.Range{First: binary.BigEndian.Uint64(hashes), Last: binary.BigEndian.Uint64(hashes[8:])},
	})
}

// retiringFor returns how long a backup has delayed the deletion of this shard, which has split. The time is
// measured from the first call of retiringFor.
func (s *splitter) retiringFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retiring = cmp.Or(s.retiring, time.Now())
	return time.Since(s.retiring)
}
