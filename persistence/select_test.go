package persistence_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/protobuf/proto"

	"writ/base/format"
	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// tryIndexed applies one record in the first format that has indexes.
func (s *shard) tryIndexed(r *recordv1.Record) error {
	s.index++
	entry, _ := proto.Marshal(&recordv1.Entry{Format: newest, Records: []*recordv1.Record{r}})
	results, err := s.Apply(s.index, s.term, entry)
	return errors.Join(append(results, err)...)
}

func indexedAs(value string) []byte {
	b, _ := proto.Marshal(&recordv1.Indexed{Values: []*recordv1.IndexValue{{Name: "i", Value: value}}})
	return b
}

// putIndexed commits a state with a value; "deleted" deletes the entity.
func (s *shard) putIndexed(on model.Ref, value string) {
	r, c := s.commit(on)
	c.Mutations[0].Indexed, c.Tombstone = indexedAs(value), value == "deleted"
	noError(s.tb, s.tryIndexed(r))
}

// Lists, counts and streams of several speeds agree with a map, through flushes and restarts.
func TestSelectionsAndChangesAgainstModel(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	random, cfg := rand.New(rand.NewPCG(seed, 0)), merging(t)
	word := func(most int) (w string) {
		for range random.IntN(most + 1) {
			w += []string{"a", "b", "\x00", "é", strings.Repeat("z", 100)}[random.IntN(5)]
		}
		return w
	}
	s, values, versions := newShard(t, create(t, cfg)), map[string]string{}, map[string]uint64{}
	places, told := [3]persistence.ChangePlace{{Epoch: 1}, {Epoch: 1}, {Epoch: 1}}, [3]map[string]uint64{{}, {}, {}}
	follow := func(i int) bool {
		step, err := s.Changes(ref(""), &places[i], func(e persistence.Selected) bool {
			if e.Version < told[i][e.ID] {
				t.Errorf("%q has gone back", e.ID)
			}
			told[i][e.ID] = e.Version
			return random.IntN(50) > 0
		})
		noError(t, err)
		return step.More
	}
	for round := range 12 {
		for range 600 {
			id, value := word(4)+"x", []string{word(2), word(2), "deleted"}[random.IntN(3)]
			s.putIndexed(ref(id), value)
			s.putIndexed(model.Ref{Tenant: "other", Kind: "account", ID: id + "y"}, "a")
			values[id], versions[id] = value, versions[id]+1
			for i, every := range []int{10, 100, 3000} {
				if random.IntN(every) == 0 {
					follow(i)
				}
			}
		}
		if round%4 == 1 {
			flush(t, s.Store)
		}
		if round == 6 {
			_ = s.Close()
			s.Store = open(t, cfg)
		}
		for range 12 {
			sel := persistence.Selection{Tenant: "acme", Kind: "account", Prefix: word(2), Deleted: random.IntN(3) == 0}
			if !sel.Deleted && random.IntN(2) == 0 {
				sel.Index.Name, sel.From, sel.To = "i", word(2), word(2)
			}
			s.wantSelected(sel, values)
		}
		for i := range places {
			if (round+1)%[]int{1, 4, 12}[i] == 0 {
				for follow(i) {
				}
				if !maps.Equal(told[i], versions) {
					t.Fatalf("round %d: stream %d has not told the latest versions", round, i)
				}
			}
		}
	}
}

func (s *shard) wantSelected(sel persistence.Selection, values map[string]string) {
	var want, got []persistence.Place
	for id, value := range values {
		switch {
		case !strings.HasPrefix(id, sel.Prefix), value == "deleted" && !sel.Deleted:
		case sel.Index.Name == "":
			want = append(want, persistence.Place{ID: id})
		case value != "" && value >= sel.From && value < cmp.Or(sel.To, "\xff"):
			want = append(want, persistence.Place{Value: value, ID: id})
		}
	}
	slices.SortFunc(want, persistence.Place.Compare)
	for _, visit := range []persistence.Visitor{func(e persistence.Selected) bool { got = append(got, e.Place); return len(got)%7 > 0 }, nil} {
		count := 0
		for step := (persistence.Step{More: true}); step.More; count += step.Count {
			var err error
			if step, err = s.Select(sel, step.Last, visit); err != nil || step.Unindexed != 0 {
				s.tb.Fatalf("%+v, %v", step, err)
			}
		}
		if count != len(want) || !slices.Equal(got, want) {
			s.tb.Fatalf("%#v: counted %d, listed %q, want %q", sel, count, got, want)
		}
	}
}

func TestOlderDataIsIndexedAndTold(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, merging(t)))
	s.format = format.Base
	s.must(s.command(ref("a"), "k"), s.command(ref("b"), "k"))
	reindex := func(id string) *recordv1.Record {
		r := s.record()
		r.Body = &recordv1.Record_Reindex{Reindex: &recordv1.Reindex{Entity: refOf(ref(id)), Indexed: indexedAs("old")}}
		return r
	}
	if rec, _ := s.Entity(ref("a")); persistence.Refused(s.try(reindex("a"))[0]) != "index" || rec.GetChanged() != 0 || len(s.Meta().GetHashes()) != 7 {
		t.Errorf("format 1 has something new: %v, %v", rec, s.Meta())
	}
	s.putIndexed(ref("b"), "new")
	sel := persistence.Selection{Tenant: "acme", Kind: "account", Index: persistence.Index{Name: "i"}}
	if step, err := s.Select(sel, persistence.Place{}, nil); step.Unindexed != 1 {
		t.Errorf("before indexing: %+v, %v", step, err)
	}
	for id, want := range map[string]string{"a": "", "b": "version", "absent": "version"} {
		if err := s.tryIndexed(reindex(id)); persistence.Refused(err) != want {
			t.Errorf("indexing %s: %v", id, err)
		}
	}
	s.wantSelected(sel, map[string]string{"a": "old", "b": "new"})
	for at, want := range map[persistence.ChangePlace]string{
		{Epoch: 1}: "a1b2<nil>", {Epoch: 1, Next: 3}: "b2<nil>", s.ChangePlace(): "<nil>",
		{Epoch: 0}: persistence.ErrRestored.Error(), {Epoch: 1, Seen: 4}: persistence.ErrBehind.Error(),
	} {
		got := ""
		_, err := s.Changes(ref(""), &at, func(e persistence.Selected) bool { got += fmt.Sprint(e.ID, e.Version); return true })
		got += fmt.Sprint(err)
		if got != want {
			t.Errorf("up to %+v: %s, want %s", at, got, want)
		}
	}
}

func TestAwaitChangePassesOverOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, create(t, merging(t)))
		ctx, leave := context.WithCancel(t.Context())
		one, kind, quiet := s.ChangePlace(), s.ChangePlace(), s.ChangePlace()
		go s.AwaitChange(ctx, ref("a"), &one)
		go s.AwaitChange(ctx, ref(""), &kind)
		go s.AwaitChange(ctx, ref("quiet"), &quiet)
		synctest.Wait()
		for _, on := range []model.Ref{{Tenant: "acme", Kind: "other", ID: "a"}, ref("b"), ref("a"), ref("a")} {
			s.putIndexed(on, "")
		}
		leave()
		synctest.Wait()
		s.AwaitChange(t.Context(), ref("a"), &one) // it has come already
		if kind.Next != 2 || one.Next != 3 || quiet.Next != 5 {
			t.Errorf("places: %+v, %+v, %+v", kind, one, quiet)
		}
	})
}

// Whatever a record brings as index values is refused, or leaves a store that its audit passes.
func FuzzIndexed(f *testing.F) {
	f.Add(indexedAs("a\x00"))
	f.Add(append(indexedAs("a"), indexedAs("b")...))
	s := newShard(f, create(f, config(f)))
	f.Fuzz(func(t *testing.T, indexed []byte) {
		r, c := s.commit(ref("a"))
		c.Mutations[0].Indexed = indexed
		if err := s.tryIndexed(r); persistence.Refused(err) != "" {
			s.versions[ref("a")]--
		} else if err != nil {
			t.Fatal(err)
		}
		audit(t, s.Store)
	})
}
