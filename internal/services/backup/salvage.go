package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
)

// corruption marks an error as [errCorrupt] without changing its message.
type corruption struct{ error }

func (d corruption) Is(target error) bool { return target == errCorrupt }

// IsDamage reports whether an error is caused by corrupt content in an archive, so that a retry cannot help.
func IsDamage(err error) bool {
	_, inShard := errors.AsType[*persistence.CorruptionError](err)
	return inShard || errors.Is(err, errCorrupt)
}

// Salvaged is the result of [Archive.Salvage]: the intact parts of a cut, with the damaged parts replaced
// from older backups.
type Salvaged struct {
	Meta *nodev1.MetaState
	// Shards lists the recovered shard files, and omits a shard if no backup has an intact copy of it. A file
	// from an older backup may predate a split, and its hash range then overlaps those of other listed
	// shards.
	Shards []SalvagedShard
	// Time is the time of the oldest cut that was used.
	Time time.Time
	// Damage describes the parts that could not be used, and why.
	Damage []string
}

// SalvagedShard is a shard file, and the id of the cut that it is from.
type SalvagedShard struct {
	Shard      uint32
	File, From string
}

// Salvage is like [Archive.Materialise], but tolerates a corrupt cut. If a shard or the meta state is corrupt
// or missing, Salvage takes it from the newest older backup in which it is intact. It fails on any other
// error, so that a bad connection does not make it fall back to older data.
func (a *Archive) Salvage(ctx context.Context, p Point, dir string, progress func(Progress)) (*Salvaged, error) {
	defer progress(Progress{})
	l, m, err := a.choose(ctx, p)
	if err != nil {
		return nil, err
	}
	s := &Salvaged{}
	chosen, err := a.resolve(ctx, l, m.backup, m.id)
	if IsDamage(err) || errors.Is(err, fs.ErrNotExist) {
		// The chosen recovery point is unreadable. It consists of a backup and the log archived after it, so
		// fall back to that backup alone.
		s.Damage = append(s.Damage, err.Error())
		chosen, err = a.resolve(ctx, l, m.backup, m.backup)
	}
	if err != nil {
		return nil, err
	}
	if err := a.checkKey(chosen); err != nil {
		return nil, err
	}
	s.Time = chosen.Time
	cuts := []*Cut{chosen}
	for _, b := range slices.Backward(l.Backups) {
		if b.ID != chosen.ID && !b.Until.After(chosen.Until) && b.Cluster == chosen.Cluster && b.cut.tree() == chosen.tree() {
			cuts = append(cuts, b.cut)
		}
	}
	from, err := s.firstIntact(a, cuts, "the cluster's definitions", func(c *Cut) (err error) {
		s.Meta, err = a.readMeta(ctx, c)
		return err
	})
	if err != nil {
		return nil, err
	}
	if from == "" {
		return nil, fmt.Errorf("no backup has the cluster's placement and contract intact: %s", strings.Join(s.Damage, "; "))
	}
	for i, wanted := range chosen.Shards {
		progress(Progress{"reading shards", float64(i), len(chosen.Shards)})
		if _, err := s.firstIntact(a, cuts, fmt.Sprint("shard ", wanted.Shard), func(c *Cut) error {
			return s.rebuild(ctx, a, c, wanted.Shard, dir)
		}); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// rebuild writes a shard's file from the cut c. If the shard was created by a split after that cut, it writes
// the file of the shard's ancestor instead.
func (s *Salvaged) rebuild(ctx context.Context, a *Archive, c *Cut, shard uint32, dir string) error {
	i := slices.IndexFunc(c.Shards, func(s ShardCut) bool { return c.tree().Covers(s.Shard, shard) })
	if i < 0 {
		return corruption{errors.New("it has split further than in the later backup")}
	}
	shard = c.Shards[i].Shard
	dir = filepath.Join(dir, fmt.Sprint(c.ID, "-", shard))
	found := SalvagedShard{shard, ShardPath(dir, shard), c.ID}
	if slices.Contains(s.Shards, found) {
		return nil
	}
	r := a.newRebuild(c, c.Shards[i:i+1], dir, func(Progress) {})
	err := r.fill(ctx)
	if err = errors.Join(err, r.close()); err != nil {
		_ = os.RemoveAll(dir) // leftover files would make the next attempt fail
		return err
	}
	s.Shards = append(s.Shards, found)
	return nil
}

// firstIntact calls the function "read" for each cut in turn, until a call succeeds. It returns the id of
// that cut, or "" if there is none. It adds each damaged cut to s.Damage, labelled with the parameter "part",
// such as "shard 3".
func (s *Salvaged) firstIntact(a *Archive, cuts []*Cut, part string, read func(*Cut) error) (string, error) {
	for _, c := range cuts {
		err := a.checkKey(c)
		if err == nil {
			if err = read(c); err != nil && !IsDamage(err) && !errors.Is(err, fs.ErrNotExist) {
				return "", fmt.Errorf("backup %s: %w", c.ID, err)
			}
		}
		if err == nil {
			if c.Time.Before(s.Time) {
				s.Time = c.Time
			}
			return c.ID, nil
		}
		s.Damage = append(s.Damage, fmt.Sprintf("%s in backup %s: %v", part, c.ID, err))
	}
	return "", nil
}
