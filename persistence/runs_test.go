package persistence_test

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	recordv1 "writ/proto/writ/record/v1"
)

// submitKeys applies commands with the keys from first on, in one entry.
func (s *shard) submitKeys(first, n, entities int) {
	s.tb.Helper()
	var records []*recordv1.Record
	for i := first; i < first+n; i++ {
		records = append(records, s.command(ref(fmt.Sprint(i%entities)), fmt.Sprint("key", i)))
	}
	s.must(records...)
}

func (s *shard) wantKeys(first, end, entities int, remembered bool) {
	s.tb.Helper()
	for i := first; i < end; i++ {
		r, err := s.Key(ref(fmt.Sprint(i%entities)), "test.Do", fmt.Append(nil, "key", i))
		if err != nil || (r != nil) != remembered || remembered && string(r.Outcome.Reply.Data) != fmt.Sprint("done key", i) {
			s.tb.Fatalf("key %d: %v, %v; want remembered: %t", i, r, err, remembered)
		}
	}
}

// Every key is found through flushes, merges and a restart, with few runs per generation, whether
// or not its filter is in memory.
func TestKeysInRuns(t *testing.T) {
	t.Parallel()
	for name, filters := range map[string]int64{"filters in memory": 1 << 20, "filters in the file": 0} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const seed, entities = 7, 50
			random, cfg := rand.New(rand.NewPCG(seed, 0)), config(t)
			cfg.FilterBytes = func() int64 { return filters }
			s, keys := newShard(t, create(t, cfg)), 0
			var ends []int
			for range 3 {
				s.logTime += int64(width)
				for range 24 {
					n := 1 + random.IntN(200)
					s.submitKeys(keys, n, entities)
					keys += n
					flush(t, s.Store)
				}
				ends = append(ends, keys)
			}
			s.AwaitSweep()
			if runs := s.Runs(); runs[0] != 1 || runs[1] != 1 || runs[2] > 7 {
				t.Errorf("runs per generation: %v", runs)
			}
			s.wantKeys(0, keys, entities, true)
			s.wantKeys(keys, keys+1000, entities, false)
			if held := s.MemoryBytes(); held > filters+4<<10 || filters > 0 && held < int64(keys) {
				t.Errorf("%d bytes of filters for %d keys, the limit is %d", held, keys, filters)
			}
			var versions []uint64
			if err := s.KeysOf(ref("0"), func(version uint64, _ []byte) bool {
				versions = append(versions, version)
				return true
			}, func() bool { return false }); err != nil {
				t.Fatal(err)
			}
			slices.Sort(versions)
			if len(slices.Compact(versions)) != (keys+entities-1)/entities {
				t.Errorf("the entity has keys of the versions %v", versions)
			}

			s.logTime = window + int64(width)
			s.must(s.expire(uint64(s.logTime / int64(width))))
			s.wantKeys(0, ends[0], entities, false)
			noError(t, s.Close())
			cfg.QuickOpen = 1
			s.Store = open(t, cfg)
			s.wantKeys(0, ends[0], entities, false)
			s.wantKeys(ends[0], ends[0]+500, entities, true)
			s.wantKeys(keys-500, keys, entities, true)
		})
	}
}

// A key that looks like a UUID, with a real fingerprint, stays within the size that the manual gives.
func TestBytesPerKey(t *testing.T) {
	t.Parallel()
	const flushes, perFlush = 8, 2500
	s := newShard(t, create(t, config(t)))
	for f := range flushes {
		var records []*recordv1.Record
		for i := range perFlush {
			sum := sha256.Sum256(fmt.Append(nil, f, "/", i))
			fingerprint := sha256.Sum256(sum[:])
			r := s.command(ref(fmt.Sprint(i%100)), fmt.Sprintf("%x", sum[:18]))
			r.GetCommit().Key.Fingerprint, r.GetCommit().Outcome.Reply = fingerprint[:], payload(fmt.Sprint(i))
			records = append(records, r)
		}
		s.must(records...)
		flush(t, s.Store)
	}
	s.AwaitSweep()
	_, live := s.FileBytes()
	if size := live / (flushes * perFlush); size > 200 {
		t.Errorf("a key takes %d bytes, want at most 200", size)
	}
}

// A lookup that has missed must not hide what is written afterwards: not in a level that is large
// enough to have a filter, and not in the file.
func TestMissesAreNotRemembered(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, config(t)))
	s.must(s.command(ref("first"), "k"))
	flush(t, s.Store)
	const entities = 5000
	want := func(when string, exists bool) {
		t.Helper()
		for i := range entities {
			on := ref(fmt.Sprint(i))
			key, keyErr := s.Key(on, "test.Do", []byte("k"))
			record, err := s.Entity(on)
			if keyErr != nil || err != nil || (key != nil) != exists || (record != nil) != exists {
				t.Fatalf("%s: entity %d has the key %v (%v) and the record %v (%v)", when, i, key, keyErr, record, err)
			}
		}
	}
	want("before the commands", false)
	for i := range entities {
		s.must(s.command(ref(fmt.Sprint(i)), "k"))
	}
	want("in memory", true)
	flush(t, s.Store)
	want("in the file", true)
}
