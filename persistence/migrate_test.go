package persistence_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"writ/persistence"
	"writ/persistence/persistencetest"
	recordv1 "writ/proto/writ/record/v1"
)

// wantUnchanged fails the test unless a file has the given content, and nothing lies beside it.
func wantUnchanged(t *testing.T, path string, want []byte, after string) {
	t.Helper()
	got, err := os.ReadFile(path)
	if files, _ := filepath.Glob(path + "*"); err != nil || !bytes.Equal(got, want) || len(files) != 1 {
		t.Fatalf("after %s, the old file has changed, or others are left: %v, %v", after, files, err)
	}
}

func isCorruption(err error) bool {
	_, corrupt := errors.AsType[*persistence.CorruptionError](err)
	return corrupt
}

// oldFile makes a file of the packed layout whose idempotency keys take about the given size, and returns its state hash.
func oldFile(t *testing.T, cfg persistence.Config, keyBytes int) (hash []byte) {
	t.Helper()
	const perEntry, replyBytes = 500, 400
	d := newDocs(t, cfg, newest)
	for range keyBytes / perEntry / replyBytes {
		var records []*recordv1.Record
		for range perEntry {
			r := d.command(ref(d.uuid()), d.uuid())
			r.GetCommit().Outcome.Reply.Data = d.bytes(replyBytes)
			records = append(records, r)
		}
		d.must(records...)
	}
	_, hash = d.StateHash()
	noError(t, d.Close())
	noError(t, persistencetest.Downgrade(cfg.Path))
	return hash
}

// Only the files before format 9 are migrated. Looking at one leaves it as it is, even if it has a savepoint.
func TestOnlyOpeningMigrates(t *testing.T) {
	t.Parallel()
	for name, f := range frozenFiles(t) {
		cfg := f.place(t)
		old := !bytes.Contains(readFrozen(t, name), []byte("extents"))
		peeked, err := persistence.Peek(cfg.Path)
		noError(t, err)
		verified, err := persistence.Verify(cfg.Path, cfg)
		noError(t, err)
		if peeked.GetIndex() != f.index || verified.GetIndex() != f.index || persistence.NeedsMigration(cfg.Path) != old {
			t.Errorf("%s has the indexes %d and %d, want %d; it is old: %t", name, peeked.GetIndex(), verified.GetIndex(), f.index, old)
		}
		other := cfg
		other.Shard++
		if _, err := persistence.Open(other); !isCorruption(err) {
			t.Errorf("%s was opened as another shard: %v", name, err)
		}
		wantUnchanged(t, cfg.Path, readFrozen(t, name), name)
		noError(t, open(t, cfg).Close())
		if persistence.NeedsMigration(cfg.Path) {
			t.Errorf("%s is still old", name)
		}
	}
}

// A flipped bit in an old file gives an error or the right content, and never another one.
func TestMigrationOfDamagedFiles(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	for _, name := range []string{"format3.shard", "savepoint3.shard", "format8.shard", "garbage8.shard"} {
		t.Run(fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
			f, good, random := frozenFiles(t)[name], readFrozen(t, name), rand.New(rand.NewPCG(seed, 0))
			const page = 4 << 10
			cfg, refused := f.place(t), 0
			for tries := 0; tries < 30 || refused == 0; tries++ {
				// A damaged meta page is a torn write, after which the transaction before it counts.
				at := (2+random.IntN(len(good)/page-2))*page + random.IntN([]int{64, page}[random.IntN(2)])
				damaged := bytes.Clone(good)
				damaged[at] ^= 1 << random.IntN(8)
				noError(t, os.WriteFile(cfg.Path, damaged, 0o600))
				s, err := persistence.Open(cfg)
				switch {
				case err == nil:
					f.compare(t, s)
					noError(t, s.Close())
				case isCorruption(err):
					refused++
					wantUnchanged(t, cfg.Path, damaged, fmt.Sprint("a flip in byte ", at))
				default:
					t.Fatalf("a flip in byte %d is reported as %v", at, err)
				}
			}
		})
	}
}

// A migration can be stopped at each of its steps, and a crash there leaves files that open with the whole content.
func TestInterruptedMigration(t *testing.T) {
	t.Parallel()
	cfg := config(t)
	want := oldFile(t, cfg, 4<<20)
	old, err := os.ReadFile(cfg.Path)
	noError(t, err)
	errStop := errors.New("stop")
	for steps := 0; ; steps += 1 + steps/2 {
		crashed, left := config(t), steps
		step := func() error {
			if left--; left >= 0 {
				return nil
			}
			copyFile(t, cfg.Path, crashed.Path)
			copyFile(t, cfg.Path+persistence.TempSuffix, crashed.Path+persistence.TempSuffix)
			return errStop
		}
		last := false
		err := persistence.Migrate(cfg.Path, persistence.Migration{Progress: func(int64) error { return step() }, BeforeReplace: func() error {
			last, left = true, 0
			return step()
		}})
		if !errors.Is(err, errStop) || isCorruption(err) {
			t.Fatalf("a stop after %d steps is reported as %v", steps, err)
		}
		wantUnchanged(t, cfg.Path, old, fmt.Sprint(steps, " steps"))
		s, err := persistence.Open(crashed)
		noError(t, err)
		audit(t, s)
		if _, hash := s.StateHash(); !bytes.Equal(hash, want) {
			t.Errorf("a crash after %d steps has changed the content", steps)
		}
		noError(t, s.Close())
		if last {
			return
		}
	}
}

// The keys of an old file are not sorted, so the new file merges all the time. The test is not parallel, because it
// measures the heap of the whole process.
func TestMigrationOfALargeFile(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	const maxHeap = 48 << 20
	cfg := configOnDisk(t)
	oldFile(t, cfg, 48<<20)
	heap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // the first leaves what pools hold
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	size, before := persistence.FileSize(cfg.Path), heap()
	var steps, mostHeap, mostSpace, read int64
	noError(t, persistence.Migrate(cfg.Path, persistence.Migration{Progress: func(total int64) error {
		if steps++; steps%32 == 0 {
			mostHeap = max(mostHeap, heap()-before)
		}
		mostSpace, read = max(mostSpace, persistence.FileSize(cfg.Path+persistence.TempSuffix)), total
		return nil
	}}))
	t.Logf("a file of %d MiB has needed %d MiB of heap and %d MiB of space", size>>20, mostHeap>>20, mostSpace>>20)
	if mostHeap > maxHeap || mostSpace > persistence.MigrationSpace(size) || read < size*9/10 || read > size*3/2 {
		t.Errorf("want at most %d and %d MiB, and a progress near the size instead of %d MiB", maxHeap>>20, persistence.MigrationSpace(size)>>20, read>>20)
	}
	audit(t, open(t, cfg))
}

// A peer of the previous release may send a file that it has not converted.
func TestOldSnapshotIsInstalled(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"empty3.shard", "unconverted3.shard", "unconverted8.shard"} {
		f, cfg := frozenFiles(t)[name], config(t)
		s, received := create(t, cfg), f.place(t).Path
		_, err := persistence.Verify(received, cfg)
		noError(t, errors.Join(err, s.ReplaceVerified(received)))
		f.compare(t, s)
		replayFrozen(t, s, f.log)
	}
}
