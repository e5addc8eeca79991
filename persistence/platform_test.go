package persistence_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"writ/base/system"
	"writ/persistence"
)

// readMeanwhile scrubs, copies and reads a store until the returned function is called.
func readMeanwhile(t *testing.T, s *persistence.Store) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	dir := t.TempDir()
	var readers sync.WaitGroup
	for name, read := range map[string]func() error{
		"scrub": func() error { return s.Scrub(t.Context(), noPause) },
		"lookup": func() error {
			_, err := s.Entity(ref("from1"))
			return err
		},
		"copy": func() error {
			path, _, err := s.CopyFile(t.Context(), dir, nil)
			if err != nil {
				return err
			}
			return os.Remove(path)
		},
	} {
		readers.Go(func() {
			for ctx.Err() == nil {
				if err := read(); err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
			}
		})
	}
	return sync.OnceFunc(func() {
		cancel()
		readers.Wait()
	})
}

// A replica can move to a machine with another page size, and go on there.
func TestFilesWithAnyPageSizeOpen(t *testing.T) {
	t.Parallel()
	for _, sizes := range [][2]int{{4 << 10, 16 << 10}, {16 << 10, 4 << 10}, {64 << 10, 4 << 10}} {
		cfg := merging(t).WithPageSize(sizes[0])
		s := newShard(t, create(t, cfg))
		random := rand.New(rand.NewPCG(1, 0))
		s.churn(random)
		noError(t, s.Close())
		s.Store = open(t, cfg.WithPageSize(sizes[1]))
		s.churn(random)
		flush(t, s.Store)
		want, before := s.Dump(), s.Bolt().Info().PageSize
		noError(t, s.Compact(t.Context(), noPause))
		noError(t, s.Scrub(t.Context(), noPause))
		if got := [2]int{before, s.Bolt().Info().PageSize}; got != sizes || s.Dump() != want {
			t.Errorf("the content has changed, or the page sizes were %v instead of %v", got, sizes)
		}
	}
}

func TestFileOutgrowsASmallMap(t *testing.T) {
	t.Parallel()
	const mapSize = 128 << 10
	d := newDocs(t, config(t).WithMapSize(mapSize), newest)
	stop := readMeanwhile(t, d.Store)
	defer stop()
	states := map[string][]byte{}
	for i := range 40 {
		id := fmt.Sprint("doc", i)
		states[id] = d.putState(id, 50_000)
		flush(t, d.Store)
	}
	stop()
	if size := persistence.FileSize(d.cfg.Path); size < 8*mapSize {
		t.Errorf("the file has only %d bytes", size)
	}
	noError(t, d.Close())
	d.reopen()
	for id, want := range states {
		if record, err := d.Entity(ref(id)); err != nil || !bytes.Equal(record.GetState().GetData(), want) {
			t.Fatalf("%s has a wrong state: %v", id, err)
		}
	}
}

func TestFileIsClosedBeforeItIsReplaced(t *testing.T) {
	t.Parallel()
	cfg := merging(t).ClosingFirst()
	s, other := newShard(t, create(t, cfg)), newShard(t, create(t, config(t)))
	ours, theirs := rand.New(rand.NewPCG(1, 0)), rand.New(rand.NewPCG(1, 0))
	stop := readMeanwhile(t, s.Store)
	defer stop()
	for range 5 {
		s.churn(ours)
		other.churn(theirs)
		noError(t, s.Compact(t.Context(), noPause))
		flush(t, other.Store)
		if s.Dump() != other.Dump() {
			t.Fatal("the content differs after a compaction")
		}
		snapshot, _, err := other.CopyFile(t.Context(), filepath.Dir(cfg.Path), nil)
		noError(t, err)
		noError(t, s.Replace(snapshot))
	}
	stop()
	noError(t, s.Close())
	if open(t, cfg).Dump() != other.Dump() {
		t.Error("the content differs after a restart")
	}
}

// If the rename fails after the old file was closed, the store goes on with that file and its unflushed changes.
func TestClosedFileIsReopenedIfItStays(t *testing.T) {
	t.Parallel()
	if !system.RenamesOpenFiles {
		t.Skip("SKIP: this system may not delete an open file")
	}
	cfg := merging(t).ClosingFirst()
	s, other := newShard(t, create(t, cfg)), newShard(t, create(t, config(t)))
	ours, theirs := rand.New(rand.NewPCG(1, 0)), rand.New(rand.NewPCG(1, 0))
	write := func() {
		s.churn(ours)
		other.churn(theirs)
	}
	write()
	if err := s.Compact(t.Context(), func() error {
		write()
		return os.RemoveAll(cfg.Path + persistence.TempSuffix)
	}); err == nil {
		t.Fatal("a deleted file was installed")
	}
	write()
	noError(t, s.Close())
	if open(t, cfg).Dump() != other.Dump() {
		t.Error("the content differs")
	}
}

func TestOnlyAThrowawayStoreSkipsSyncs(t *testing.T) {
	t.Parallel()
	for _, throwaway := range []bool{false, true} {
		cfg := config(t)
		cfg.Throwaway = throwaway
		d := newDocs(t, cfg, newest)
		d.putState("a", 100)
		flush(t, d.Store)
		d.AwaitSweep()
		if db := d.Bolt(); db.NoSync != throwaway || db.NoGrowSync != throwaway {
			t.Errorf("with Throwaway %v, NoSync is %v and NoGrowSync is %v", throwaway, db.NoSync, db.NoGrowSync)
		}
	}
}
