package backup

import (
	"testing"
	"time"
)

func TestManifestWhoseShardsDoNotFitIsDamaged(t *testing.T) {
	t.Parallel()
	a, id := newArchive(t), newID(time.Now())
	file, err := a.put(t.Context(), id, "shard-0", writing(nil))
	must(t, err)
	const valid = "no fault"
	for fault, change := range map[string]func(*Cut){
		valid:                               func(*Cut) {},
		"a range without a shard":           func(c *Cut) { c.Shards = c.Shards[:1] },
		"shards out of order":               func(c *Cut) { c.Shards[0], c.Shards[1] = c.Shards[1], c.Shards[0] },
		"a shard without a file or parent":  func(c *Cut) { c.Shards[0].Parent = nil },
		"another shard as a parent":         func(c *Cut) { c.Shards[0].Parent = new(uint32(2)) },
		"a missing parent":                  func(c *Cut) { c.Sealed, c.Logs = nil, nil },
		"a sealed shard that has not split": func(c *Cut) { c.Sealed = append(c.Sealed, ShardCut{Shard: 1, File: file}) },
		"a log of no shard":                 func(c *Cut) { c.Logs[0].Shards = nil },
		"a log of an unknown shard":         func(c *Cut) { c.Logs[0].Shards = []uint32{3} },
	} {
		c := &Cut{
			ID: id, Backup: id, MetaFile: file, InitialShards: 1, Sealed: []ShardCut{{File: file}}, Logs: []Log{{file, []uint32{0}}},
			Shards: []ShardCut{{Shard: 1, Parent: new(uint32)}, {Shard: 2, Parent: new(uint32)}},
		}
		change(c)
		must(t, a.writeManifest(t.Context(), c))
		_, err := a.readManifest(t.Context(), id, id)
		if IsDamage(err) != (fault != valid) {
			t.Errorf("a manifest with %s: %v", fault, err)
		}
	}
}
