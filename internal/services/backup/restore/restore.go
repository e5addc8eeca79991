package restore

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"writ/base/metastate"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
	"writ/sharding/cluster"
)

// Source writes the surviving shard files of a cluster into an empty work directory, and describes them.
type Source func(ctx context.Context, work string) (*Material, error)

// Or returns a Source that reads from both s and the given Source. The restore then uses the newer of the two
// meta states and, for each shard, the newer of the two files.
func (s Source) Or(other Source) Source {
	return func(ctx context.Context, work string) (*Material, error) {
		m, err := s(ctx, work)
		if err != nil {
			return nil, err
		}
		spare, err := other(ctx, work)
		if err != nil {
			return nil, err
		}
		if a, b := m.Meta.GetClusterId(), spare.Meta.GetClusterId(); a != b {
			return nil, fmt.Errorf("the directories are of cluster %s, and the backup is of cluster %s", a, b)
		}
		if spare.Meta.GetVersion() > m.Meta.GetVersion() {
			m.Meta = spare.Meta
		}
		m.Shards = append(m.Shards, spare.Shards...)
		return m, nil
	}
}

// Material holds the meta state and the shard files from which a new cluster is created.
type Material struct {
	Meta *nodev1.MetaState
	// Shards lists all shard files that were found. Their hash ranges may overlap, and need not cover every
	// hash.
	Shards []Shard
	// Cut is the time of the backup's cut, or of the oldest cut if the shards come from several. It is zero
	// in a forced recovery.
	Cut time.Time
	// Damage describes the data that could not be used.
	Damage []string
}

// Shard is a closed shard file.
type Shard struct {
	Shard uint32
	// File is the path of the shard file, and From says where it came from. From is empty if the shard was
	// lost and an empty file stands in for it.
	File, From  string
	Uncommitted []replica.Uncommitted
	// LastCommitted is as in replica.ShardRemains.
	LastCommitted *int64

	meta *recordv1.ShardMeta
}

// Config names the first node of the new cluster.
type Config struct {
	Node, Dir string
	// Preview makes [Run] produce its report without creating a cluster. That needs as much free space in Dir
	// as a real run.
	Preview bool
	// Force allows restoring a backup in which the emitter and the destination of a lane disagree about its
	// events.
	Force bool
	// EmptyShards allows lost shards to be replaced with empty ones.
	EmptyShards bool
	// Progress, if set, is told how much of each step is done after the source has been read. A total of 0 is unknown.
	Progress func(step string, done float64, total int)
}

// ReportFile is the name of the file in the data directory that stores the report.
const ReportFile = "RESTORE.json"

// Run writes the data directory of the new cluster's first node. After an error or a crash, a node refuses to
// start on that directory, and Run may be called again.
func Run(ctx context.Context, c Config, source Source) (_ *Report, err error) {
	if c.Progress == nil {
		c.Progress = func(string, float64, int) {}
	}
	directory, err := cluster.BeginRestore(c.Dir, c.Node)
	if err != nil {
		return nil, err
	}
	defer func() {
		if c.Preview {
			err = errors.Join(err, directory.Withdraw())
		}
		err = errors.Join(err, directory.Close())
	}()
	m, err := source(ctx, directory.Work)
	if err != nil {
		return nil, err
	}
	shards, err := m.cover(ctx, directory.Work)
	if err != nil {
		return nil, err
	}
	r, err := examine(ctx, m, shards, c.Force, c.Progress)
	if err != nil || c.Preview {
		return r, err
	}
	var files []string
	for _, s := range m.Shards {
		if s.From == "" && !c.EmptyShards {
			other := "name a directory that has it, take it from a backup with --fill-from"
			if !r.Forced {
				other = "put its damaged files back from a copy"
			}
			return nil, fmt.Errorf("nothing is left of shard %d: %s, or add --empty-shards to continue without its entities", s.Shard, other)
		}
		files = append(files, s.File)
	}
	r.RestoredAt = time.Now().UTC()
	state, err := successor(m, directory.Self, r.RestoredAt)
	if err != nil {
		return nil, err
	}
	metastate.LatestRestore(state).AppliedSurplus = &r.appliedSurplus
	metastate.LatestRestore(state).UncountedEvents = r.uncountedEvents
	metastate.LatestRestore(state).CompleteUntil = r.completeUntil()
	metastate.RecordLosses(state, r.losses(), r.LanesMayBeIncomplete)
	r.Done, r.Node, r.ClusterID, r.Epoch = true, c.Node, state.GetClusterId(), metastate.LatestRestore(state).GetEpoch()
	c.Progress("writing the data directory", 0, 0)
	if err := replica.Seed(c.Dir, directory.Self, state, files); err != nil {
		return nil, err
	}
	if err := cmp.Or(r.save(filepath.Join(c.Dir, ReportFile)), ctx.Err()); err != nil {
		return nil, err
	}
	// Wait for the next full second before returning. The new cluster's epoch is the current Unix time in
	// seconds, and a restore that follows at once must get a higher epoch.
	<-time.After(time.Until(r.RestoredAt.Truncate(time.Second).Add(time.Second)))
	return r, directory.Finish(r.ClusterID, state.GetActiveFormat())
}

// examine looks for lanes whose emitter and destination disagree, audits the shard files, and returns the
// restore's report. It repairs such lanes in a forced recovery or if force is true, and otherwise fails on
// them.
func examine(ctx context.Context, m *Material, shards sharding.Map, force bool, progress func(string, float64, int)) (r *Report, err error) {
	all := stores{shards: shards}
	defer func() {
		for _, store := range all.open {
			err = errors.Join(err, store.Close())
		}
	}()
	for i, s := range m.Shards {
		progress("opening shards", float64(i), len(m.Shards))
		store, err := persistence.ReopenOrphan(s.File) // the source has checked it, and so does the audit below
		if err != nil {
			return nil, err
		}
		all.open = append(all.open, store)
	}
	r = newReport(m)
	all.force = r.Forced || force
	progress("comparing lanes", 0, 0)
	if err := all.reconcileAll(ctx, m.Meta, r); err != nil {
		return nil, err
	}
	if !r.Forced && !force && len(r.Lanes) > 0 {
		return nil, fmt.Errorf("the backup is not a consistent cut: the ends of %d lanes disagree, such as %v; restore another backup, or add --force to preview a repair", len(r.Lanes), r.Lanes[0])
	}
	if err := all.markReadModels(r); err != nil {
		return nil, err
	}
	for i, store := range all.open {
		progress("checking shards", float64(i), len(all.open))
		if err := r.addShard(ctx, store, m.Shards[i]); err != nil {
			return nil, fmt.Errorf("shard %d: %w", m.Shards[i].Shard, err)
		}
	}
	return r, nil
}

func (r *Report) save(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o640)
	if err != nil {
		return err
	}
	e := json.NewEncoder(f)
	e.SetIndent("", "  ")
	return errors.Join(e.Encode(r), f.Sync(), f.Close())
}
