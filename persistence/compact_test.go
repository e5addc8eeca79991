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

	"writ/base/format/former"
	"writ/base/model"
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
// steps.
func TestCompactionBesideFlushes(t *testing.T) {
	t.Parallel()
	for seed, before := range []uint32{former.Catalog, newest, former.Purge, newest} {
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
			steps = 0
			noError(t, s.CompactInSteps(t.Context(), 12<<10, step))
			if steps < 10 || s.Dump() != other.Dump() {
				t.Fatalf("after %d steps the content differs", steps)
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
	cfg := config(t)
	s := newShard(t, create(t, cfg))
	flushes := 0
	arrive := func() error {
		flushes++
		if flushes > 50 {
			return errors.New("the copy does not end")
		}
		for range 2 { // a step this small copies one key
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
	d := newDocs(t, config(t), newest)
	secret := d.bytes(24) // compression would hide a repetitive one from this test
	d.fillTable("other", 100, 500, func(int) string { return d.uuid() })
	for _, deleted := range []bool{false, true} {
		for i := range 200 {
			r, c := d.commit(ref(fmt.Sprint(i)))
			c.Mutations[0].Value.Data = slices.Concat(secret, d.bytes(7000+i%2*20_000))
			c.Mutations = append(c.Mutations, &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: secret, Value: payload("x")})
			c.Mutations = append(c.Mutations, finished(t, model.EndedSagaPrefix, i, 1, secret))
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
