package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"writ/base/model"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
	"writ/sharding/shardmap"
)

// coverer chooses the shard files of the new cluster, so that their ranges cover every hash exactly once. It
// infers which shards have split from the files themselves, because the recovered meta state may be older or
// newer than the files.
type coverer struct {
	meta   *nodev1.MetaState
	placed sharding.Map
	work   string
	found  map[uint32]Shard
	// hasSplit holds the shards that must have split, because a file of one of their descendants was found.
	hasSplit map[uint32]bool
	chosen   []Shard
}

// cover replaces m.Shards with a set of shards that covers every hash exactly once, in the order of their
// ranges. For a shard that has split, it prefers a child's file to the parent's, because a child is created
// after the parent's last change. If only one child has a file, cover creates the other child's file from the
// parent's. A range for which no file exists gets an empty shard.
func (m *Material) cover(ctx context.Context, work string) (sharding.Map, error) {
	placed, err := shardmap.Of(m.Meta)
	if err != nil || placed.Len() == 0 {
		return placed, errors.Join(errors.New("the cluster's placement does not name its shards"), err)
	}
	c := &coverer{meta: m.Meta, placed: placed, work: work, found: map[uint32]Shard{}, hasSplit: map[uint32]bool{}}
	for _, s := range m.Shards {
		if err := c.add(s); err != nil {
			return placed, err
		}
	}
	for shard := range uint32(placed.Tree()) {
		if err := c.choose(ctx, shard); err != nil {
			return placed, err
		}
	}
	m.Shards = c.chosen
	numbers := make([]uint32, len(m.Shards))
	for i, s := range m.Shards {
		numbers[i] = s.Shard
	}
	return sharding.NewMap(uint32(placed.Tree()), numbers)
}

// add records a shard file. If a shard has two files, add keeps the one whose log ends later, or the first
// if both end at the same entry. The term counts before the index, because a deposed leader's log can be
// longer than a backup that has the commands of the next term.
func (c *coverer) add(s Shard) (err error) {
	if s.meta, err = persistence.Peek(s.File); err != nil {
		return err
	}
	tree := c.placed.Tree()
	if s.meta.GetClusterId() != c.meta.GetClusterId() || s.meta.GetShard() != s.Shard || s.Shard > sharding.MaxNumber || persistence.RangeOf(s.meta) != tree.Range(s.Shard) {
		return fmt.Errorf("the file for shard %d of cluster %s is that of shard %d of cluster %s, with the hashes %s",
			s.Shard, c.meta.GetClusterId(), s.meta.GetShard(), s.meta.GetClusterId(), persistence.RangeOf(s.meta))
	}
	if other, ok := c.found[s.Shard]; !ok || s.end().After(other.end()) {
		c.found[s.Shard] = s
	}
	for parent, ok := tree.Parent(s.Shard); ok; parent, ok = tree.Parent(parent) {
		c.hasSplit[parent] = true
	}
	return nil
}

// end returns the last log entry whose effects are in the shard's file.
func (s Shard) end() replica.End {
	return replica.End{Term: s.meta.GetTerm(), Index: s.meta.GetIndex()}
}

// choose selects the files that cover the hash range of one shard.
func (c *coverer) choose(ctx context.Context, shard uint32) error {
	low, high := c.placed.Tree().Children(shard)
	s, found := c.found[shard]
	switch split := c.hasSplit[shard]; {
	case found && !split && s.meta.GetSeal() == nil:
		c.chosen = append(c.chosen, s)
		return nil
	case found:
		if err := c.split(ctx, s, low, high); err != nil {
			return fmt.Errorf("split shard %d: %w", shard, err)
		}
	case !c.hasSplit[shard] && !shardmap.HasSplit(c.placed, shard):
		return c.chooseEmpty(shard)
	}
	if err := c.choose(ctx, low); err != nil {
		return err
	}
	return c.choose(ctx, high)
}

// split creates the files of a parent shard's two children from the parent's file. A child for which a file
// was already found keeps that file.
func (c *coverer) split(ctx context.Context, parent Shard, low, high uint32) error {
	defer func() { _ = os.Remove(parent.File) }() // only frees disk space
	if c.found[low].File != "" && c.found[high].File != "" {
		return nil
	}
	var children [2]persistence.Child
	for i, shard := range [...]uint32{low, high} {
		children[i] = persistence.Child{Path: filepath.Join(c.work, fmt.Sprintf("child-%d.db", shard)), Shard: shard, Range: c.placed.Tree().Range(shard), Generation: 1}
	}
	store, err := persistence.OpenOrphan(parent.File)
	if err != nil {
		return err
	}
	if err := errors.Join(store.Halve(ctx, children), store.Close()); err != nil {
		return err
	}
	for _, child := range children {
		if c.found[child.Shard].File != "" {
			_ = os.Remove(child.Path)
			continue
		}
		uncommitted := slices.DeleteFunc(slices.Clone(parent.Uncommitted), func(u replica.Uncommitted) bool {
			return !child.Range.Contains(sharding.Hash(model.RefOf(u.Entity)))
		})
		if err := c.add(Shard{Shard: child.Shard, File: child.Path, From: parent.From, Uncommitted: uncommitted, LastCommitted: parent.LastCommitted}); err != nil {
			return err
		}
	}
	return nil
}

func (c *coverer) chooseEmpty(shard uint32) error {
	hashes := c.placed.Tree().Range(shard)
	place := c.meta.GetShards()[slices.IndexFunc(c.meta.GetShards(), func(p *nodev1.ShardPlacement) bool { return p.GetShard() == c.placed.LocateHash(hashes.First) })]
	s := Shard{Shard: shard, File: filepath.Join(c.work, fmt.Sprintf("empty-%d.db", shard))}
	store, err := persistence.Create(persistence.Config{
		Path: s.File, ClusterID: c.meta.GetClusterId(), Shard: shard, Epoch: place.GetEpoch(), Generation: 1,
		Range: hashes, GenerationWidth: time.Duration(c.meta.GetGenerationWidth()),
	})
	if err != nil {
		return err
	}
	s.meta = store.Meta()
	c.chosen = append(c.chosen, s)
	return store.Close()
}
