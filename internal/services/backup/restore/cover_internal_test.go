package restore

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	"writ/sharding"
)

func TestTheNewerMetaStateIsRestored(t *testing.T) {
	t.Parallel()
	version := func(n uint64) Source {
		return func(context.Context, string) (*Material, error) {
			return &Material{Meta: &nodev1.MetaState{Version: n}}, nil
		}
	}
	for _, source := range []Source{version(1).Or(version(2)), version(2).Or(version(1))} {
		if m, err := source(t.Context(), ""); err != nil || m.Meta.GetVersion() != 2 {
			t.Error(m, err)
		}
	}
}

func TestOnlyAShardsOwnFileIsRestored(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*persistence.Config){
		"its own":         func(*persistence.Config) {},
		"another cluster": func(c *persistence.Config) { c.ClusterID = "other" },
		"another shard":   func(c *persistence.Config) { c.Shard = 1 },
		"another range":   func(c *persistence.Config) { c.Range = sharding.Split(4)[0] },
	} {
		config := persistence.Config{
			Path: filepath.Join(t.TempDir(), "shard"), ClusterID: "test", Range: sharding.Split(2)[0],
			Epoch: 1, Generation: 1, GenerationWidth: time.Minute, Logger: slog.New(slog.DiscardHandler),
		}
		change(&config)
		store, err := persistence.Create(config)
		if err == nil {
			err = store.Close()
		}
		if err != nil {
			t.Fatal(name, err)
		}
		c := coverer{meta: &nodev1.MetaState{ClusterId: "test"}, placed: sharding.Unsplit(2), found: map[uint32]Shard{}}
		if err := c.add(Shard{File: config.Path}); (err == nil) != (name == "its own") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
