package persistence_test

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

// A stream from any old position delivers what a full scan finds changed since then, and a lookup of one value what a scan
// of the whole index finds.
func TestSkippingRunsAgreesWithAFullScan(t *testing.T) {
	t.Parallel()
	seeds := []uint64{1, rand.Uint64()}
	for len(seeds) < 40 && os.Getenv("WRIT_LONG") != "" {
		seeds = append(seeds, rand.Uint64())
	}
	for _, seed := range seeds {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			cfg := config(t)
			cfg.ExtentBytes = 4 << 10
			h := &changeHistory{docs: newDocs(t, cfg, newest), t: t}
			h.random = rand.New(rand.NewPCG(seed, 0))
			for range 40 {
				for range 1 + h.random.IntN(60) {
					h.change()
				}
				h.compare(h.Store)
				h.disturb()
				h.compare(h.Store)
			}
			h.compareChildren()
			audit(t, h.Store)
		})
	}
}

// changeHistory is a store with the positions that a stream could have had.
type changeHistory struct {
	*docs
	t      *testing.T
	places []persistence.ChangePlace
}

func (h *changeHistory) change() {
	h.places = append(h.places, h.ChangePlace())
	id := ref(fmt.Sprint("e", h.random.IntN(300)))
	r, c := h.commit(id)
	switch h.random.IntN(6) {
	case 0: // a rejection rewrites the record, and keeps its change number
		c.Mutations = nil
	case 1, 2:
		c.Mutations, c.Tombstone = nil, true
	default:
		c.Mutations[0].Value.Data = h.bytes(h.random.IntN(200))
		c.Mutations[0].Indexed = indexedAs(fmt.Sprint("v", h.random.IntN(30)))
	}
	h.must(r)
	if c.GetTombstone() && h.random.IntN(2) == 0 {
		h.must(h.purgeStep(&recordv1.Purge{Step: recordv1.Purge_REMOVE_ENTITY, Entity: refOf(id), Number: c.GetBaseVersion() + 1}))
		delete(h.versions, id)
	}
}

func (h *changeHistory) disturb() {
	flush(h.t, h.Store)
	switch h.random.IntN(12) {
	case 0:
		noError(h.t, h.CompactInSteps(h.t.Context(), 4<<10, func() error {
			h.change()
			return h.WaitFlushed(h.t.Context(), h.index)
		}))
	case 1, 2:
		path, _, err := h.CopyFile(h.t.Context(), filepath.Dir(h.cfg.Path), nil)
		noError(h.t, err)
		noError(h.t, h.Replace(path))
	case 3, 4, 5:
		h.AwaitMerges()
	default: // the recent changes in memory are lost
		noError(h.t, h.Close())
		h.reopen()
	}
}

func (h *changeHistory) compareChildren() {
	children := [2]persistence.Child{
		{Path: h.cfg.Path + "0", Generation: 1, Shard: 4, Range: sharding.Range{Last: math.MaxUint64 / 2}},
		{Path: h.cfg.Path + "1", Generation: 1, Shard: 5, Range: sharding.Range{First: math.MaxUint64/2 + 1, Last: math.MaxUint64}},
	}
	noError(h.t, h.Halve(h.t.Context(), children))
	for _, child := range children {
		s, err := persistence.OpenOrphan(child.Path)
		noError(h.t, err)
		h.compare(s.Store)
		noError(h.t, s.Close())
	}
}

func (h *changeHistory) compare(s *persistence.Store) {
	for _, back := range []int{2, 30, 200, len(h.places)} {
		from := h.places[max(0, len(h.places)-1-h.random.IntN(back))]
		got := streamed(h.t, s, from)
		want := map[string]uint64{}
		for _, e := range selectAll(h.t, s, persistence.Selection{Deleted: true}) {
			if e.Changed >= from.Next {
				want[e.ID] = e.Version
			}
		}
		if !maps.Equal(got, want) {
			h.t.Fatalf("the stream from change %d delivers %v, want %v", from.Next, got, want)
		}
	}
	value := fmt.Sprint("v", h.random.IntN(30))
	want := slices.DeleteFunc(selectAll(h.t, s, persistence.Selection{Index: persistence.Index{Name: "i"}}), func(e persistence.Selected) bool { return e.Value != value })
	if got := selectAll(h.t, s, withValue(value)); len(got) != len(want) {
		h.t.Fatalf("the lookup of %s finds %d entities, want %d", value, len(got), len(want))
	}
}

func withValue(value string) persistence.Selection {
	return persistence.Selection{Index: persistence.Index{Name: "i"}, From: value, To: value + "\x00"}
}

func selectAll(t *testing.T, s *persistence.Store, sel persistence.Selection) (all []persistence.Selected) {
	t.Helper()
	sel.Tenant, sel.Kind = ref("").Tenant, ref("").Kind
	for step := (persistence.Step{More: true}); step.More; {
		var err error
		step, err = s.Select(sel, step.Last, func(e persistence.Selected) bool {
			all = append(all, e)
			return true
		})
		noError(t, err)
	}
	return all
}

// streamed returns the versions that a stream delivers until it has caught up.
func streamed(t *testing.T, s *persistence.Store, from persistence.ChangePlace) map[string]uint64 {
	t.Helper()
	versions := map[string]uint64{}
	for more := true; more; {
		step, err := s.Changes(ref(""), &from, func(e persistence.Selected) bool {
			versions[e.ID] = e.Version
			return true
		})
		noError(t, err)
		more = step.More
	}
	return versions
}

func TestMergesKeepRecentChangesApart(t *testing.T) {
	t.Parallel()
	const batch = 100
	o := newOrders(t, nil)
	for round := range 60 {
		from := o.ChangePlace()
		o.add(batch)
		flush(t, o.Store)
		o.AwaitMerges()
		from.Then = o.ChangePlace().Next // scan, although the changes are still in memory
		if looked := scanChanges(t, o.Store, from); looked > 12*batch {
			t.Fatalf("in round %d, the stream has looked at %d entities for %d changes", round, looked, batch)
		}
	}
}

// scanChanges returns the number of entities that a stream looks at until it has caught up.
func scanChanges(t *testing.T, s *persistence.Store, from persistence.ChangePlace) (looked int) {
	t.Helper()
	for step := (persistence.Step{More: true}); step.More; looked += step.Looked {
		var err error
		step, err = s.Changes(ref(""), &from, func(persistence.Selected) bool { return true })
		noError(t, err)
	}
	return looked
}

func TestStreamsAndLookupsLeaveOldRunsAlone(t *testing.T) {
	t.Parallel()
	o := newOrders(t, nil)
	o.add(9000)
	o.AwaitMerges()
	from := o.ChangePlace()
	o.add(1000)
	noError(t, o.Close())
	o.reopen()
	if looked := scanChanges(t, o.Store, from); looked != 1000 {
		t.Errorf("the stream has looked at %d entities for 1,000 changes", looked)
	}
	if reads := o.volume.count(repeat(500, func() { selectAll(t, o.Store, withValue(o.uuid()[24:])) })); reads > 20 {
		t.Errorf("500 lookups of absent values take %d reads", reads)
	}
}
