package replica

import (
	"errors"
	"log/slog"
	"path/filepath"
	"strconv"

	"writ/base/syncutil"
	"writ/base/system"
	"writ/persistence"
	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	nodev1 "writ/proto/writ/node/v1"
)

// idleHost returns a host without goroutines, for working on the directory of a stopped node.
func idleHost(c Config) *Host { return &Host{config: c, logger: slog.New(slog.DiscardHandler)} }

// idleMeta returns a replica of the meta group that is not started. It is for a host from idleHost, which
// works on the directory of a stopped node.
func (h *Host) idleMeta(generation uint64) *Meta {
	m := &Meta{dir: filepath.Join(h.config.Dir, metaDir, strconv.FormatUint(generation, 10), "snapshots")}
	m.group = h.newGroup(raftlog.Key{Shard: metaShard, Epoch: metaEpoch, Generation: generation}, m, h.logger)
	return m
}

// Seed initializes an empty data directory for the only node of a cluster, as if every Raft group had just
// installed a snapshot. The parameter "self" identifies the node's replica of the meta group. The meta state
// must place every shard on that node. Seed moves the given shard files into the directory; they must have been
// checked, and be in the same order as state.Shards.
func Seed(dir string, self Server, state *nodev1.MetaState, files []string) error {
	h := idleHost(Config{Dir: dir, Node: self.Node, Incarnation: self.Incarnation, ClusterID: state.GetClusterId()})
	if err := h.prepareDir(); err != nil {
		return err
	}
	if err := h.openLog(); err != nil {
		return err
	}
	err := syncutil.Isolate(func() error {
		for i, place := range state.GetShards() {
			if err := h.seedShard(raftlog.Key{Shard: place.GetShard(), Epoch: place.GetEpoch(), Generation: place.GetReplicas()[0].GetGeneration()}, files[i]); err != nil {
				return err
			}
		}
		m := h.idleMeta(self.Generation)
		h.seedLog(m.key, 1, 1)
		alone := consensus.Configuration{Index: 1, Voters: []Server{self}}
		return m.save(&metaState{consensus.Snapshot{Index: 1, Term: 1, Configuration: alone}, state})
	})
	return errors.Join(err, h.log.Close(), system.SyncDir(filepath.Join(dir, shardsDir)))
}

func (h *Host) seedShard(key raftlog.Key, file string) error {
	store, err := persistence.ReopenOrphan(file)
	if err != nil {
		return err
	}
	header, err := store.Rehome(h.config.ClusterID, key.Epoch, key.Generation, consensus.Members{Voters: []Server{h.server(key.Generation)}}.Encode())
	if err = errors.Join(err, store.Close()); err != nil {
		return err
	}
	h.seedLog(key, header.GetIndex(), header.GetTerm())
	return system.Rename(file, h.shardPath(key))
}

func (h *Host) seedLog(key raftlog.Key, index, term uint64) {
	l := h.log.Log(key, 0)
	l.MarkCreated()
	l.Write(consensus.Write{Vote: &consensus.Vote{Term: term}})
	l.Reset(index)
}
