package persistence_test

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// docs drives a store with states and table entries of any size.
type docs struct {
	*shard
	cfg    persistence.Config
	random *rand.Rand
	source *rand.ChaCha8
}

func newDocs(tb testing.TB, cfg persistence.Config, f uint32) *docs {
	tb.Helper()
	cfg.FlushRecords = math.MaxInt32
	d := &docs{shard: newShard(tb, create(tb, cfg)), cfg: cfg, source: rand.NewChaCha8([32]byte{1})}
	d.format, d.random = f, rand.New(d.source)
	return d
}

func (d *docs) reopen() {
	d.tb.Helper()
	d.Store = open(d.tb, d.cfg)
}

// bytes returns data that cannot be compressed.
func (d *docs) bytes(n int) []byte {
	b := make([]byte, n)
	_, _ = d.source.Read(b)
	return b
}

func (d *docs) uuid() string {
	b := d.bytes(16)
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// putState gives an entity a new state of the given size, and returns it.
func (d *docs) putState(id string, size int) []byte {
	d.tb.Helper()
	r, c := d.commit(ref(id))
	c.Mutations[0].Value.Data = d.bytes(size)
	d.must(r)
	return c.Mutations[0].Value.Data
}

// entries returns a record that changes an entity's table. A nil value deletes its entry.
func (d *docs) entries(id string, changes map[string][]byte) *recordv1.Record {
	r, c := d.commit(ref(id))
	c.Mutations = nil
	for _, key := range slices.Sorted(maps.Keys(changes)) {
		m := &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: []byte(key), Delete: changes[key] == nil}
		if !m.Delete {
			m.Value = &recordv1.Payload{Type: "test.Text", Data: changes[key]}
		}
		c.Mutations = append(c.Mutations, m)
	}
	return r
}

// fillTable writes n entries of the given size. The key function receives their numbers.
func (d *docs) fillTable(id string, n, size int, key func(int) string) {
	d.tb.Helper()
	changes := map[string][]byte{}
	for i := range n {
		changes[key(i)] = d.bytes(size)
	}
	d.must(d.entries(id, changes))
}
