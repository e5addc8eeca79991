package restore

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"writ/persistence/replica"
	"writ/sharding/cluster"
)

// Survivors holds the data directories of stopped nodes of one cluster. It never changes them.
type Survivors struct {
	dirs []string
	ids  []*cluster.Identity
}

// OpenSurvivors opens and locks data directories, so that their nodes cannot start until Close.
func OpenSurvivors(dirs ...string) (*Survivors, error) {
	s := &Survivors{dirs: dirs}
	for _, dir := range dirs {
		id, err := cluster.OpenStopped(dir)
		if err == nil {
			s.ids = append(s.ids, id)
			if first := s.ids[0].ClusterID(); id.ClusterID() == "" {
				err = fmt.Errorf("data directory %s has never been part of a cluster: leave it out", dir)
			} else if id.ClusterID() != first {
				err = fmt.Errorf("data directory %s is of cluster %s, and %s of cluster %s: name directories of one cluster", dirs[0], first, dir, id.ClusterID())
			}
		}
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// Close unlocks the directories.
func (s *Survivors) Close() (err error) {
	for _, id := range s.ids {
		err = errors.Join(err, id.Close())
	}
	return err
}

// Source implements the function type [Source] for a forced recovery. It takes each shard, and the meta
// state, from the data directory that has the most recent copy.
func (s *Survivors) Source(ctx context.Context, work string) (*Material, error) {
	m, metaEnd := &Material{}, replica.End{}
	best, ends := map[uint32]Shard{}, map[uint32]replica.End{}
	for i, dir := range s.dirs {
		own := filepath.Join(work, strconv.Itoa(i))
		if err := os.Mkdir(own, 0o750); err != nil {
			return nil, err
		}
		remains, err := replica.Salvage(ctx, dir, own, s.ids[i].ClusterID(), cluster.MetaGeneration)
		if err != nil {
			return nil, err
		}
		m.Damage = append(m.Damage, remains.Damage...)
		if len(remains.Meta.GetShards()) > 0 && remains.MetaEnd.After(metaEnd) {
			m.Meta, metaEnd = remains.Meta, remains.MetaEnd
		}
		for _, found := range remains.Shards {
			spare := found.File
			if found.End.After(ends[found.Shard]) {
				spare = best[found.Shard].File
				best[found.Shard] = Shard{Shard: found.Shard, File: found.File, From: dir, Uncommitted: found.Uncommitted, LastCommitted: found.LastCommitted}
				ends[found.Shard] = found.End
			}
			_ = os.Remove(spare) // only frees disk space
		}
	}
	if m.Meta == nil {
		return nil, errors.New(strings.Join(append([]string{"no directory has the cluster's placement and contract: name another one, even an older copy, or restore a backup"}, m.Damage...), "; "))
	}
	m.Shards = slices.Collect(maps.Values(best))
	return m, nil
}
