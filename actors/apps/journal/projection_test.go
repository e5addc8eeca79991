package journal_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	writv1 "writ/proto/writ/v1"
	"writ/test/check"
	"writ/test/helpers/readmodel"
)

var first, second = program{}.with(1, times(1)), program{}.with(2, times(10))

func TestRebuildSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		sale(t, w, "b", "EUR", 2)
		wantTotal(t, w, "EUR", 3)
		w.Deploy(second.kinds)
		sale(t, w, "a", "EUR", 4)
		wantTotal(t, w, "EUR", 70)
		wantShares(t, w, "EUR", "a=50 b=20")
		wantStatus(t, w, writv1.Projection_CURRENT, 2, "")
	})
}

func TestFormerRevisionServesUntilTheNewOneIsComplete(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		wantTotal(t, w, "EUR", 1)
		release := w.Hold("total")
		w.Deploy(second.kinds)
		w.Advance(time.Minute)
		if p := wantStatus(t, w, writv1.Projection_REBUILDING, 1, ""); p.GetBehind() != 1 || p.GetEntities() != 2 || p.GetRevision() != 2 {
			t.Errorf("the progress is {%v}", p)
		}
		wantTotal(t, w, "EUR", 1)
		wantShares(t, w, "EUR", "a=1")
		release()
		wantTotal(t, w, "EUR", 10)
	})
}

func TestReadModelWithoutEntitiesIsCurrent(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		wantStatus(t, w, writv1.Projection_CURRENT, 0, "")
		w.Deploy(second.kinds)
		wantStatus(t, w, writv1.Projection_CURRENT, 0, "")
		sale(t, w, "a", "EUR", 1)
		wantTotal(t, w, "EUR", 10)
		wantStatus(t, w, writv1.Projection_CURRENT, 2, "")
	})
}

// picky returns a fold whose route function is like byCurrency, but panics for an amount of 13.
func picky(factor int64) entity.FoldRule[*sum] {
	return entity.Fold(sales, func(e entry) string {
		if e.Event.GetAmountMinor() == 13 {
			panic("unlucky")
		}
		return byCurrency(e)
	}, add(factor))
}

func TestStuckRebuildSaysWhyWhileBothRevisionsAdvance(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("a projection needs attention")
		sale(t, w, "a", "EUR", 13)
		sale(t, w, "b", "EUR", 1)
		w.Quiesce()
		w.Deploy(program{revisions: map[uint32]entity.FoldRule[*sum]{1: times(1), 2: picky(10)}}.kinds)
		wantStatus(t, w, writv1.Projection_STUCK, 1, `entry 1 in journal "sales" of shop/a: the route function panicked: unlucky`)
		sale(t, w, "a", "EUR", 2)
		sale(t, w, "b", "EUR", 4)
		wantTotal(t, w, "EUR", 20)
		w.Deploy(second.kinds)
		wantTotal(t, w, "EUR", 200)
	})
}

// Journal entries are folded exactly once even if they reach a binary that lacks their revision, as happens
// during a rolling deploy or a rollback.
func TestRollbackAndRedeployAreExact(t *testing.T) {
	binary := func(revision uint32) func() []entity.Definer {
		return func() []entity.Definer { return readmodel.Kinds(revision) }
	}
	entitytest.Shuffle(t, binary(1), func(t *testing.T, w *entitytest.World) {
		h := check.Rebuilds{Entity: map[string]string{"j0": "d0", "j2": "d0"}, Length: map[string]int64{}, Revision: 2}
		write := func(id string) {
			h.Length[id] = entitytest.Call(t, w.Client(), readmodel.Write(), id, &readmodel.Count{Value: 2}).GetValue()
		}
		look := func() {
			w.Quiesce()
			begin := time.Now()
			h.Reads = append(h.Reads, readmodel.Folded("d0", entitytest.Get(t, w.Client(), readmodel.Digests, "d0"), begin))
		}
		write("j0")
		look()
		h.Before = map[uint32]map[string]int64{2: maps.Clone(h.Length)}
		release := w.Hold("digest")
		write("j0")
		w.Deploy(binary(2))
		write("j2")
		w.Deploy(binary(1))
		write("j0")
		release()
		look()
		if got := h.Reads[1]; got.Entries["j0"] != "1-6" || got.Entries["j2"] != "1-2" {
			t.Errorf("after the rollback, revision 1 has %v", got.Entries)
		}
		release = w.Hold("digest")
		write("j2")
		w.Deploy(binary(2))
		write("j0")
		release()
		look()
		h.Final = h.Reads[2:]
		if err := check.Projection(h); err != nil {
			t.Error(err)
		}
	})
}

func TestBinaryOlderThanTheServingRevision(t *testing.T) {
	entitytest.Run(t, second.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		w.Quiesce()
		w.ExpectFault("a projection needs attention")
		w.Deploy(first.kinds)
		sale(t, w, "a", "EUR", 2)
		wantStatus(t, w, writv1.Projection_STUCK, 2, "these functions as revision 3")
		wantTotal(t, w, "EUR", 10)
		w.Deploy(second.kinds)
		wantTotal(t, w, "EUR", 30)
	})
}

func ids(t *testing.T, w *entitytest.World, o client.ListOptions) (ids []string) {
	t.Helper()
	for e, err := range client.List(t.Context(), w.Client(), totals, o) {
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, e.ID)
	}
	return ids
}

func TestFormerRevisionLeavesNothing(t *testing.T) {
	lower := entity.Fold(sales, func(e entry) string { return strings.ToLower(byCurrency(e)) }, add(1))
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		sale(t, w, "a", "usd", 2)
		w.Quiesce()
		w.Deploy(program{}.with(2, lower).kinds)
		if got := ids(t, w, client.ListOptions{}); !slices.Equal(got, []string{"eur", "usd"}) {
			t.Errorf("the totals are %v", got)
		}
		wantShares(t, w, "usd", "a=2")
		if shown, err := w.Client().Show(t.Context(), "total", "usd"); err != nil || !slices.Equal(shown.GetTables(), []string{"by-shop"}) {
			t.Errorf("an operator sees the tables %v, %v", shown.GetTables(), err)
		}
		w.Advance(26 * time.Hour)
		if got := ids(t, w, client.ListOptions{Deleted: true}); !slices.Equal(got, []string{"eur", "usd"}) {
			t.Errorf("after the purge the totals are %v", got)
		}
		if shown, err := w.Client().Show(t.Context(), "shop", "a"); err != nil || len(shown.GetOutgoing()) > 0 || len(shown.GetIndexes()) > 0 {
			t.Errorf("the shop is {%v}, %v; want no index, and its idle lanes removed", shown, err)
		}
	})
}

func TestFoldDeletes(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		sale(t, w, "a", "USD", 1)
		for _, currency := range []string{"EUR", "USD"} {
			entitytest.Call(t, w.Client(), sell, "a", &order{Currency: currency, Gift: true})
		}
		sale(t, w, "a", "EUR", 2)
		for i, factor := range []int{1, 10} {
			w.Deploy([]program{first, second}[i].kinds)
			wantTotal(t, w, "EUR", int64(2*factor))
			wantShares(t, w, "EUR", fmt.Sprint("a=", 2*factor))
			if got := ids(t, w, client.ListOptions{}); !slices.Equal(got, []string{"EUR"}) {
				t.Errorf("the totals are %v", got)
			}
		}
	})
}

func TestRebuildThatLacksEntries(t *testing.T) {
	for name, c := range map[string]struct {
		program
		lose func(*testing.T, *entitytest.World)
	}{
		"retention": {program{retention: []entity.JournalOption{entity.RetainFor(time.Hour)}}, func(_ *testing.T, w *entitytest.World) { w.Advance(2 * time.Hour) }},
		"expiry":    {program{shop: []entity.KindOption{entity.ExpireIdle(time.Hour), entity.PurgeDeleted()}}, func(_ *testing.T, w *entitytest.World) { w.Advance(30 * time.Hour) }},
		"deletion":  {program{}, func(t *testing.T, w *entitytest.World) { entitytest.Call(t, w.Client(), do, "a", &act{What: "delete"}) }},
	} {
		t.Run(name, func(t *testing.T) {
			entitytest.Run(t, c.with(1, times(1)).kinds, func(t *testing.T, w *entitytest.World) {
				sale(t, w, "a", "EUR", 1)
				sale(t, w, "a", "EUR", 2)
				c.lose(t, w)
				sale(t, w, "b", "EUR", 4)
				wantStatus(t, w, writv1.Projection_CURRENT, 1, "")
				w.ExpectFault("a projection needs attention")
				next := c.with(2, times(10))
				w.Deploy(next.kinds)
				wantStatus(t, w, writv1.Projection_INCOMPLETE, 1, "lacks 2 entries")
				wantTotal(t, w, "EUR", 7)
				next.total = []entity.KindOption{entity.AllowGaps()}
				w.Deploy(next.kinds)
				if p := wantStatus(t, w, writv1.Projection_CURRENT, 2, ""); p.GetMissingEntries() != 2 {
					t.Errorf("%d entries are missing, want 2", p.GetMissingEntries())
				}
				wantTotal(t, w, "EUR", 40)
			})
		})
	}
}

func TestRetentionWaitsForTheProjection(t *testing.T) {
	p := program{retention: []entity.JournalOption{entity.RetainLast(1)}}
	entitytest.Run(t, p.with(1, picky(1)).kinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("a projection needs attention")
		sale(t, w, "a", "EUR", 13)
		sale(t, w, "a", "EUR", 1)
		w.Quiesce()
		w.Deploy(p.with(1, times(1)).kinds)
		wantTotal(t, w, "EUR", 14)
		wantJournal(t, w, "a", client.JournalOptions{}, "[1] <nil>")
	})
}

func TestEntriesOfADeletingCommandAreFolded(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), do, "a", &act{What: "delete", Bytes: 3, Text: "EUR"})
		wantTotal(t, w, "EUR", 3)
		wantStatus(t, w, writv1.Projection_CURRENT, 1, "")
	})
}

// This test covers a command that appends more journal entries than one commit can send, and a journal whose
// rebuild takes several batches.
func TestLongJournals(t *testing.T) {
	entitytest.Run(t, program{}.kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), do, "a", &act{Bytes: 1500, Text: "EUR"})
		w.Deploy(first.kinds)
		wantTotal(t, w, "EUR", 1500)
		if testing.Short() {
			return
		}
		entitytest.Call(t, w.Client(), do, "b", &act{Bytes: 1010, Text: "c#"})
		wantTotal(t, w, "c1009", 1)
	})
}
