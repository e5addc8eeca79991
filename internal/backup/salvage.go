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

// damage is an error in an archive's content that says so in its own words.
type corruption struct{ error }

func (d corruption) Is(target error) bool { return target == errCorrupt }

// IsDamage reports whether an error is due to an archive's content, so that trying again cannot help.
func IsDamage(err error) bool {
	_, inShard := errors.AsType[*persistence.Damage](err)
	return inShard || errors.Is(err, errCorrupt)
}

// Salvaged is what could be read of a cut, completed from older backups.
type Salvaged struct {
	Meta *nodev1.MetaState
	// Shards lacks those of which no cut has an intact copy. One from an older backup can be an
	// ancestor of others.
	Shards []SalvagedShard
	// Time is that of the oldest cut that was used.
	Time time.Time
	// Damage says what could not be used, and why.
	Damage []string
}

// SalvagedShard is a shard file, and the id of the cut that it is from.
type SalvagedShard struct {
	Shard      uint32
	File, From string
}

// Salvage is [Archive.Materialise] for a cut that may be damaged. It takes a shard, or the meta
// state, that cannot be read from the newest older backup that has it intact. Any other error
// ends it: a bad connection is no reason to lose data.
func (a *Archive) Salvage(ctx context.Context, p Point, dir string, progress func(Progress)) (*Salvaged, error) {
	l, m, err := a.choose(ctx, p)
	if err != nil {
		return nil, err
	}
	s := &Salvaged{}
	chosen, err := a.resolve(ctx, l, m.backup, m.id)
	if IsDamage(err) || errors.Is(err, fs.ErrNotExist) { // a manifest of the archived log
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
	for _, wanted := range chosen.Shards {
		if _, err := s.firstIntact(a, cuts, fmt.Sprint("shard ", wanted.Shard), func(c *Cut) error {
			return s.rebuild(ctx, a, c, wanted.Shard, dir, progress)
		}); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// rebuild adds a cut's part of a shard: the shard itself, or the ancestor that had not split yet.
func (s *Salvaged) rebuild(ctx context.Context, a *Archive, c *Cut, shard uint32, dir string, progress func(Progress)) error {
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
	r := a.newRebuild(c, c.Shards[i:i+1], dir, progress)
	err := r.fill(ctx)
	if err = errors.Join(err, r.close()); err != nil {
		_ = os.RemoveAll(dir) // if it stays, the next attempt fails
		return err
	}
	s.Shards = append(s.Shards, found)
	return nil
}

// firstIntact reads one part from cut after cut, and names the first in which it is intact.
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
