package persistence_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"writ/internal/base/format/former"
	"writ/internal/base/timerrole"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

func noPause() error { return nil }

// churn applies one entry that changes most buckets, in generations that expire.
func (s *shard) churn(random *rand.Rand) {
	s.tb.Helper()
	s.logTime += int64(width) / 4
	var records []*recordv1.Record
	for range 10 {
		from, to := ref(fmt.Sprint("from", random.IntN(60))), ref(fmt.Sprint("to", random.IntN(3)))
		r, c := s.commit(from)
		s.key(c, fmt.Sprint("key", random.Uint64()))
		c.Key.ExpiresAt = s.logTime + window/int64(1+random.IntN(3))
		s.emit(c, to)
		s.mark(c, to)
		timer := &recordv1.Mutation{Bucket: recordv1.Bucket_TIMERS, Subkey: []byte("t"), Delete: true}
		if random.IntN(2) == 0 {
			timer.Delete, timer.Value = false, payload("timer")
		}
		c.Mutations = append(c.Mutations, timer)
		records = append(records, r)
		if random.IntN(2) == 0 {
			records = append(records, s.confirm(from, to, c.Rows[0].LaneSequence))
		}
	}
	s.must(append(records, s.expire(uint64(s.logTime/int64(width))))...)
}

// A compaction ends with the content of a replica that had none, whatever is flushed between its
// steps. It also converts the file of an older format.
func TestCompactionBesideFlushes(t *testing.T) {
	t.Parallel()
	for seed, before := range []uint32{former.Catalog, former.Blocks, former.Catalog, former.Blocks} {
		t.Run(fmt.Sprintf("format %d, seed %d", before, seed), func(t *testing.T) {
			t.Parallel()
			cfg := merging(t)
			s, other := newShard(t, create(t, cfg)), newShard(t, create(t, config(t)))
			s.format, other.format = before, before
			ours, theirs := rand.New(rand.NewPCG(uint64(seed), 0)), rand.New(rand.NewPCG(uint64(seed), 0))
			steps := 0
			step := func() error {
				s.churn(ours)
				other.churn(theirs)
				steps++
				if steps%3 != 0 {
					flush(t, s.Store)
				}
				return nil
			}
			for range 30 {
				_ = step()
			}
			if before < former.Blocks {
				if err := s.Compact(t.Context(), noPause); !errors.Is(err, persistence.ErrOldFormat) || s.Packed() || s.Outdated() {
					t.Fatalf("an older version must be able to read the file: %v", err)
				}
				s.format, other.format = former.Blocks, former.Blocks
				_ = step()
				if !s.Outdated() {
					t.Error("the file need not be packed")
				}
			}
			steps = 0
			noError(t, s.CompactInSteps(t.Context(), 12<<10, step))
			if steps < 10 || !s.Packed() || s.Dump() != other.Dump() {
				t.Fatalf("after %d steps the content differs, or is not packed", steps)
			}
			_ = step()
			noError(t, s.Close())
			if open(t, cfg).Dump() != other.Dump() {
				t.Error("the content differs after a restart")
			}
		})
	}
}

// A busy node paces the copy, so more keys may arrive between two steps than one step copies.
func TestCompactionEndsThoughKeysArriveFaster(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, testCompactionEndsThoughKeysArriveFaster)
}

func testCompactionEndsThoughKeysArriveFaster(t *testing.T, f uint32) {
	cfg := config(t)
	s := newShard(t, create(t, cfg))
	s.format = f
	flushes := 0
	arrive := func() error {
		flushes++
		if flushes > 50 {
			return errors.New("the copy does not end")
		}
		for range 2 { // each flush ends a block, and a step this small copies one
			r, c := s.commit(ref("hot"))
			s.key(c, fmt.Sprint("key", s.ChangeNumber()))
			s.must(r)
			flush(t, s.Store)
		}
		return nil
	}
	_ = arrive()
	noError(t, s.CompactInSteps(t.Context(), 1, arrive))
	want := s.Dump()
	noError(t, s.Close())
	if open(t, cfg).Dump() != want {
		t.Error("the content differs after a restart")
	}
}

// A compaction leaves no old version of a value, and no deleted key: not as a tombstone, and not as the bound of a block or
// a table.
func TestCompactionReturnsSpaceAndErases(t *testing.T) {
	t.Parallel()
	inBothLayouts(t, testCompactionReturnsSpaceAndErases)
}

func testCompactionReturnsSpaceAndErases(t *testing.T, f uint32) {
	d := newDocs(t, config(t), f)
	secret := d.bytes(24) // compression would hide a repetitive one from this test
	d.fillTable("other", 100, 500, func(int) string { return d.uuid() })
	for _, deleted := range []bool{false, true} {
		for i := range 200 {
			r, c := d.commit(ref(fmt.Sprint(i)))
			c.Mutations[0].Value.Data = slices.Concat(secret, d.bytes(7000+i%2*20_000))
			c.Mutations = append(c.Mutations, &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: secret, Value: payload("x")})
			c.Mutations = append(c.Mutations, finished(t, timerrole.EndedSagaPrefix, i, 1, secret))
			if deleted {
				c.Mutations, c.Tombstone = nil, true
			}
			d.must(r)
		}
		flush(t, d.Store)
	}
	before, _ := d.FileBytes()
	noError(t, d.Compact(t.Context(), noPause))
	noError(t, d.Close()) // on Windows, an open file is as long as its map
	content, err := os.ReadFile(d.cfg.Path)
	if err != nil || int64(len(content)) > before/10 || bytes.Contains(content, secret) {
		t.Errorf("%d of %d bytes are left, or deleted data is: %v", len(content), before, err)
	}
}

func TestCompactionThatEndsEarlyLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*persistence.Store, context.CancelFunc) error{
		"cancelled": func(_ *persistence.Store, cancel context.CancelFunc) error { cancel(); return nil },
		"closed":    func(s *persistence.Store, _ context.CancelFunc) error { return s.Close() },
		"replaced": func(s *persistence.Store, _ context.CancelFunc) error {
			path, _, err := s.CopyFile(t.Context(), t.TempDir(), nil)
			if err != nil {
				return err
			}
			return s.Replace(path)
		},
	} {
		cfg := config(t)
		filled(t, cfg)
		s := open(t, cfg)
		want := s.Dump()
		ctx, cancel := context.WithCancel(t.Context())
		if err := s.CompactInSteps(ctx, 1<<10, func() error { return end(s, cancel) }); err == nil {
			t.Errorf("%s: it was finished", name)
		}
		noError(t, s.Close())
		if files, _ := filepath.Glob(cfg.Path + "*"); len(files) != 1 || open(t, cfg).Dump() != want {
			t.Errorf("%s: the content has changed, or files are left: %v", name, files)
		}
	}
}

// A packed file that has outgrown its memory map is opened again, and a long read starts over.
func TestMapGrowsBesideAScrub(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, config(t)))
	s.format = lastPacked
	s.submitKeys(0, 20_000, 5000)
	flush(t, s.Store)
	s.OutgrowMap()
	s.submitKeys(20_000, 1, 5000)
	pauses := 0
	if err := s.Scrub(t.Context(), func() error {
		pauses++
		if pauses == 1 {
			flush(t, s.Store)
		}
		return nil
	}); err != nil || pauses == 0 {
		t.Fatalf("after %d pauses: %v", pauses, err)
	}
	s.submitKeys(20_001, 1, 5000)
	flush(t, s.Store)
	s.wantKeys(19_900, 20_002, 5000, true)
}

// bbolt remembers every rewritten page, so a packed file is reopened once there are many. That interrupts no read.
func TestRewrittenFileIsReopened(t *testing.T) {
	t.Parallel()
	cfg := config(t)
	cfg.CacheBytes = func() int64 { return 64 << 10 }
	d := newDocs(t, cfg, lastPacked)
	var state []byte
	reopens := func(flushes int) bool {
		before := d.Bolt()
		for range flushes {
			state = d.putState("a", 1<<20)
			flush(t, d.Store)
		}
		return d.Bolt() != before
	}
	if reopens(1) {
		t.Error("a small file was reopened")
	}
	reading, end := context.WithCancel(t.Context())
	_, _, err := d.PinEntity(reading, ref("a"))
	noError(t, err)
	if reopens(4) {
		t.Error("the file was reopened during a read")
	}
	end()
	if !reopens(10) {
		t.Error("the file was not reopened")
	}
	if rec, err := d.Entity(ref("a")); err != nil || !bytes.Equal(rec.GetState().GetData(), state) {
		t.Errorf("the state has changed: %v", err)
	}
}
