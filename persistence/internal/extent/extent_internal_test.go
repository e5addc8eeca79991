package extent

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"writ/base/system"
)

// bbolt does not promise that a value stays where it was written, or what precedes it there. If this test fails with a
// new version of bbolt, shard files cannot be read by offset with that version.
func TestBoltNeverMovesAnExtent(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := bolt.Open(filepath.Join(t.TempDir(), "shard"), 0o600, &bolt.Options{NoSync: true})
	must(err)
	defer func() { must(db.Close()) }()
	file, err := os.Open(db.Path())
	must(err)
	defer func() { must(file.Close()) }()
	disk := system.NewDisk(file)
	random := rand.New(rand.NewPCG(1, 1))
	contentOf := func(e *Extent) []byte { return bytes.Repeat(key(e.ID, contentTag), 1<<(e.ID%13)) }

	var live []*Extent
	var sum, lastID uint64
	for round := range 60 { // the tree of descriptors splits its pages at first, and merges them later
		sum, err = Update(db, sum, func(tx *Tx) error {
			live = slices.DeleteFunc(live, func(e *Extent) bool {
				must(tx.ReadHead(e, disk))
				if random.IntN(200) < round {
					must(tx.Delete(e))
					return true
				}
				must(tx.Describe(e, make([]byte, random.IntN(400))))
				return false
			})
			for range max(1, 30-round) {
				lastID++
				e := &Extent{ID: lastID}
				must(tx.Add(e, contentOf(e), nil))
				live = append(live, e)
			}
			return nil
		})
		must(err)
		for _, e := range live {
			want := contentOf(e)
			got := make([]byte, len(want))
			must(disk.Read(got, e.At))
			if !bytes.Equal(got, want) {
				t.Fatalf("after transaction %d, extent %d is not at offset %d", round, e.ID, e.At)
			}
		}
	}
}
