package restore

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/persistence"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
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

// A deposed leader's log can be longer than a backup, and still lack the commands of the next term that the backup has.
func TestTheFileWithTheLaterLogIsRestored(t *testing.T) {
	t.Parallel()
	file := func(from string, end replica.End) Shard {
		s := Shard{File: filepath.Join(t.TempDir(), "shard"), From: from}
		store, err := persistence.Create(persistence.Config{
			Path: s.File, ClusterID: "test", Range: sharding.Split(2)[0],
			Epoch: 1, Generation: 1, GenerationWidth: time.Minute, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		entry, err := proto.Marshal(&recordv1.Entry{Format: format.Base})
		if err == nil {
			_, err = store.Apply(end.Index, end.Term, entry)
		}
		if err := errors.Join(err, store.WaitFlushed(t.Context(), end.Index), store.Close()); err != nil {
			t.Fatal(err)
		}
		return s
	}
	backup := file("backup", replica.End{Term: 3, Index: 10})
	for survivor, want := range map[replica.End]string{
		{Term: 2, Index: 12}: "backup",
		{Term: 2, Index: 10}: "backup",
		{Term: 3, Index: 9}:  "backup",
		{Term: 3, Index: 10}: "survivor",
		{Term: 3, Index: 11}: "survivor",
	} {
		c := coverer{meta: &nodev1.MetaState{ClusterId: "test"}, placed: sharding.Unsplit(2), found: map[uint32]Shard{}}
		if err := errors.Join(c.add(file("survivor", survivor)), c.add(backup)); err != nil || c.found[0].From != want {
			t.Errorf("the survivor's log ends at %+v: got the file of the %s, want that of the %s: %v", survivor, c.found[0].From, want, err)
		}
	}
}
