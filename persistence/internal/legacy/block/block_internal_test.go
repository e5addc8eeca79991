package block

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/tidwall/btree"
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/memtable"
)

// A bucket of blocks behaves as a sorted map while it grows, shrinks to nothing and grows again.
func TestBlocksAgainstAMap(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			db, err := bolt.Open(filepath.Join(t.TempDir(), "db"), 0o600, &bolt.Options{NoSync: true})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = db.Close() }()
			random, want := rand.New(rand.NewPCG(seed, 1)), map[string][]byte{}
			for round := range 60 {
				changes := randomChanges(random, want, round/15%2 == 1, round == 29)
				change := changes.Iter()
				for more, created := change.First(), round == 0; more || created; created = false {
					if err := db.Update(func(tx *bolt.Tx) error {
						root := boltcheck.Root(tx)
						to, err := root.Writable([]byte("b"))
						if err == nil && created {
							err = Create(to, 1)
						}
						if err == nil && more {
							w := Writer{Chunks: NewChunkWriter(root), MaxDirty: 1 << (12 + 2*seed)}
							more, err = w.Write(to, 1, created, &change)
						}
						return err
					}); err != nil {
						t.Fatal(err)
					}
				}
				if err := db.Update(func(tx *bolt.Tx) error {
					_, err := Sweep(boltcheck.Root(tx), random.Uint64N(100))
					return err
				}); err != nil {
					t.Fatal(err)
				}
				if err := db.View(func(tx *bolt.Tx) error { return compareBlocks(tx, random, want) }); err != nil {
					t.Fatalf("round %d: %v", round, err)
				}
			}
		})
	}
}

func randomKey(random *rand.Rand) string {
	return strings.Repeat("p", random.IntN(3)*70) + fmt.Sprint(random.IntN(1500)) + []string{"", "\x00", "\xffsuffix"}[random.IntN(3)]
}

// randomChanges also makes them in the model.
func randomChanges(random *rand.Rand, model map[string][]byte, shrinking, all bool) *btree.Map[string, *memtable.Item] {
	changes := btree.NewMap[string, *memtable.Item](0)
	for _, key := range slices.Sorted(maps.Keys(model)) {
		if all || shrinking && random.IntN(4) == 0 {
			changes.Set(key, &memtable.Item{})
		}
	}
	for n := random.IntN(200); n > 0 && !all; n-- {
		it := &memtable.Item{}
		if !shrinking || random.IntN(8) == 0 {
			it.Value = bytes.Repeat([]byte{byte(n)}, []int{0, 3, 3, 40, 40, 300, 5000, 3 * ChunkSize}[random.IntN(8)])
		}
		changes.Set(randomKey(random), it)
	}
	changes.Scan(func(key string, it *memtable.Item) bool {
		model[key] = it.Value
		if it.Value == nil {
			delete(model, key)
		}
		return true
	})
	return changes
}

func compareBlocks(tx *bolt.Tx, random *rand.Rand, want map[string][]byte) error {
	root := boltcheck.Root(tx)
	checker := NewChecker(root)
	for name, check := range map[string]func(key, stored []byte) error{ChunksName: checker.Chunk, GarbageName: checker.Garbage} {
		if in := tx.Bucket([]byte(name)); in != nil {
			if err := in.ForEach(check); err != nil {
				return err
			}
		}
	}
	var keys []string
	blocks := 0
	if err := tx.Bucket([]byte("b")).ForEach(func(bound, stored []byte) error {
		blocks++
		return checker.Block(1, bound, stored, func(key, _ []byte) { keys = append(keys, string(key)) })
	}); err != nil {
		return err
	}
	if checker.Finish() != nil || !checker.Complete(1) || !slices.Equal(keys, slices.Sorted(maps.Keys(want))) || blocks > len(keys)+1 {
		return fmt.Errorf("%d keys in %d blocks, want %d keys", len(keys), blocks, len(want))
	}
	var c Cursor
	c.Reset(root.Bucket([]byte("b")), 1)
	load := func(value []byte) []byte {
		if value != nil && c.Chunked() {
			return ParseReference(value).Load(root.Bucket([]byte(ChunksName)))
		}
		return value
	}
	for range 200 {
		key := randomKey(random)
		if got := load(c.Get([]byte(key))); !bytes.Equal(got, want[key]) || (got == nil) != (want[key] == nil) {
			return fmt.Errorf("%q is %x, want %x", key, got, want[key])
		}
		at, _ := slices.BinarySearch(keys, key)
		got, value := c.Seek([]byte(key))
		for _, next := range keys[at:min(at+20, len(keys))] {
			if string(got) != next || !bytes.Equal(load(value), want[next]) {
				return fmt.Errorf("after %q comes %q, want %q", key, got, next)
			}
			got, value = c.Next()
		}
		if got != nil && at+20 >= len(keys) {
			return fmt.Errorf("%q comes after the last key", got)
		}
	}
	return nil
}

// FuzzBlock: decoding ends without a panic, even if a checksum has matched by chance.
func FuzzBlock(f *testing.F) {
	f.Add(appendPair(appendPair(nil, []byte("bound"), []byte("a"), nil, false), []byte("a"), []byte("ab"), []byte("value"), false))
	f.Fuzz(func(t *testing.T, body []byte) {
		pairs := 0
		for r := (reader{key: []byte("bound"), rest: body}); r.next(); {
			pairs++
		}
		if 4*pairs > len(body) {
			t.Errorf("%d pairs in %d bytes", pairs, len(body))
		}
	})
}
