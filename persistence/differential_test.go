package persistence_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"writ/base/format/former"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// document is what a plain map knows about an entity.
type document struct {
	state []byte
	table map[string][]byte
}

// differential applies random changes to a store and to plain maps, and compares them.
type differential struct {
	*docs
	t    *testing.T
	want map[string]*document
	// log holds the entries since the last clean reopening, for the replay after a crash.
	log map[uint64][]byte
}

// A store agrees with plain maps for values from 10 bytes to 1 MB, across flushes of one or several
// transactions, merges, sweeps, crashes, snapshots, compactions, conversions and a split.
func TestStoreAgreesWithAMap(t *testing.T) {
	t.Parallel()
	seeds := []uint64{rand.Uint64()}
	if os.Getenv("WRIT_LONG") != "" {
		for range 10 {
			seeds = append(seeds, rand.Uint64())
		}
	}
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("SEED=", seed), func(t *testing.T) {
			const steps = 900
			cfg := config(t)
			cfg.FlushBytes = func() int64 { return 1 << 20 }
			cfg.ExtentBytes = 4 << 10 << (seed % 4 * 3)
			d := &differential{newDocs(t, cfg, former.Tables), t, map[string]*document{}, map[uint64][]byte{}}
			d.random = rand.New(rand.NewPCG(seed, 0))
			for step := range steps {
				d.format = min(former.Tables+uint32(step/(steps/12)), newest)
				if step == 2*steps/3 {
					d.compact()
				}
				d.change()
				d.compare(d.Store, d.anyID())
				if d.random.IntN(25) == 0 {
					d.disturb()
				}
			}
			d.finish()
		})
	}
}

func (d *differential) anyID() string { return fmt.Sprint("doc", d.random.IntN(12)) }

// value returns data whose size is spread over all magnitudes, and often lies next to a limit of the format.
func (d *differential) value() []byte {
	switch n := d.random.IntN(100); {
	case n < 1:
		return d.bytes(1_000_000)
	case n < 10:
		return d.bytes(int(10 * math.Pow(1e5, d.random.Float64())))
	case n < 30:
		return d.bytes([]int{768, 2048, 3 * 992, 4 * 992}[d.random.IntN(4)] - d.random.IntN(40))
	}
	return d.bytes(10 + d.random.IntN(100))
}

// change applies one random record.
func (d *differential) change() {
	_, err := d.Entity(ref(d.anyID())) // as a leader does, so that Apply may reuse the result much later
	noError(d.t, err)
	id := d.anyID()
	if d.want[id] == nil {
		d.want[id] = &document{table: map[string][]byte{}}
	}
	doc, changes := d.want[id], map[string][]byte{}
	var r *recordv1.Record
	switch n := d.random.IntN(100); {
	case n < 2:
		var c *recordv1.Commit
		r, c = d.commit(ref(id))
		c.Mutations, c.Tombstone, doc.state = nil, true, nil
		clear(doc.table)
	case n < 30:
		var c *recordv1.Commit
		r, c = d.commit(ref(id))
		doc.state = d.value()
		c.Mutations[0].Value.Data = doc.state
	case n < 60: // delete a run of entries, often the first ones
		keys := slices.Sorted(maps.Keys(doc.table))
		keys = keys[d.random.IntN(len(keys)+1)*d.random.IntN(2):]
		for _, key := range keys[:min(len(keys), 1+d.random.IntN(5))] {
			changes[key] = nil
			delete(doc.table, key)
		}
	default:
		for range 1 + d.random.IntN(6) {
			changes[fmt.Sprint("k", d.random.IntN(60))] = d.value()
		}
		maps.Copy(doc.table, changes)
	}
	if r == nil {
		r = d.entries(id, changes)
	}
	d.must(r)
	d.log[d.index] = encodeAs(d.t, d.format, d.logTime, r)
}

// disturb does something that must not change the content.
func (d *differential) disturb() {
	switch d.random.IntN(6) {
	case 0:
		d.Abandon()
		d.cfg.QuickOpen = d.random.Int64N(2)
		d.reopen()
		d.replay()
	case 1:
		path, _, err := d.CopyFile(d.t.Context(), filepath.Dir(d.cfg.Path), nil)
		noError(d.t, err)
		noError(d.t, d.Replace(path))
		d.replay()
	case 2:
		d.compact()
	default:
		flush(d.t, d.Store)
		clear(d.log)
	}
}

func (d *differential) compact() {
	noError(d.t, d.CompactInSteps(d.t.Context(), 2<<20, func() error {
		d.change()
		return d.WaitFlushed(d.t.Context(), d.index)
	}))
}

func (d *differential) replay() {
	for index := d.Meta().Index + 1; index <= d.index; index++ {
		_, err := d.Apply(index, d.term, d.log[index])
		noError(d.t, err)
	}
}

// compare reads an entity directly and through a pinned view.
func (d *differential) compare(s *persistence.Store, id string) {
	doc := cmp.Or(d.want[id], &document{})
	ctx, cancel := context.WithCancel(d.t.Context())
	defer cancel()
	record, pinned, err := s.PinEntity(ctx, ref(id))
	noError(d.t, err)
	if got := record.GetState().GetData(); !bytes.Equal(got, doc.state) {
		d.t.Fatalf("index %d: %s has a state of %d bytes, want another of %d", d.index, id, len(got), len(doc.state))
	}
	first := pinned.First
	if d.random.IntN(2) == 0 {
		first = func(from, to string) (*model.Entry, error) { return s.FirstEntry(ref(id), from, to) }
	}
	from := ""
	for _, key := range append(slices.Sorted(maps.Keys(doc.table)), "") {
		e, err := first(from, "l")
		noError(d.t, err)
		e = cmp.Or(e, &model.Entry{})
		if e.Key != key || !bytes.Equal(e.Data, doc.table[key]) {
			d.t.Fatalf("index %d: %s has the entry %q of %d bytes after %q, want %q", d.index, id, e.Key, len(e.Data), from, key)
		}
		from = key + "\x00"
	}
}

// finish compares all entities in the children of a split, and checks that deleted values leave the file.
func (d *differential) finish() {
	children := [2]persistence.Child{
		{Shard: 4, Range: sharding.Range{Last: math.MaxUint64 / 2}},
		{Shard: 5, Range: sharding.Range{First: math.MaxUint64/2 + 1, Last: math.MaxUint64}},
	}
	for i := range children {
		children[i].Path, children[i].Generation = fmt.Sprint(d.cfg.Path, i), 1
	}
	noError(d.t, d.Halve(d.t.Context(), children))
	for _, child := range children {
		cfg := d.cfg
		cfg.Path, cfg.Shard, cfg.Range, cfg.Generation, cfg.QuickOpen = child.Path, child.Shard, child.Range, 1, 0
		s := open(d.t, cfg)
		for _, id := range slices.Sorted(maps.Keys(d.want)) {
			if child.Range.Contains(sharding.Hash(ref(id))) {
				d.compare(s, id)
			}
		}
	}
	audit(d.t, d.Store)
	for id := range d.want {
		r, c := d.commit(ref(id))
		c.Mutations, c.Tombstone = nil, true
		d.must(r)
	}
	flush(d.t, d.Store)
	d.AwaitSweep()
	if _, live := d.FileBytes(); live > 100<<10 {
		d.t.Errorf("%d bytes are left after all entities were deleted", live)
	}
}
