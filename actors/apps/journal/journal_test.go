package journal_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
)

func TestJournalCommitsWithTheState(t *testing.T) {
	entitytest.Explore(t, program{}.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		entitytest.Rejected(t, w.Client(), sell, "a", &order{AmountMinor: -1}, "NEGATIVE")
		sale(t, w, "a", "EUR", 2)
		wantJournal(t, w, "a", client.JournalOptions{PageSize: 1}, "[1 2] <nil>")
	})
}

func TestCursors(t *testing.T) {
	entitytest.Run(t, program{}.kinds, func(t *testing.T, w *entitytest.World) {
		empty, err := client.ReadJournalPage(t.Context(), w.Client(), sales, "a")
		if err != nil || empty.First != 1 || empty.Last != 0 || empty.More() {
			t.Fatalf("an empty journal: %+v, %v", empty, err)
		}
		sale(t, w, "a", "EUR", 1)
		first := wantJournal(t, w, "a", client.JournalOptions{Cursor: empty.Cursor}, "[1] <nil>")
		sale(t, w, "a", "EUR", 2)
		w.Crash()
		wantJournal(t, w, "a", client.JournalOptions{Cursor: first}, "[2] <nil>")
		wantJournal(t, w, "a", client.JournalOptions{From: 2}, "[2] <nil>")
		wantJournal(t, w, "a", client.JournalOptions{From: 3}, "[] <nil>")
		wantJournal(t, w, "a", client.JournalOptions{From: 4}, "has 2 entries so far")
		wantJournal(t, w, "a", client.JournalOptions{From: 1, Cursor: first}, "either a cursor or")
		wantJournal(t, w, "b", client.JournalOptions{Cursor: first}, "belongs to another journal")
		if _, err := client.ReadJournalPage(t.Context(), w.Client(), entity.NewJournal[*order](shops, "sails"), "a"); err == nil || !strings.Contains(err.Error(), "name one of: sales") {
			t.Errorf("a misspelt journal: %v", err)
		}

		entitytest.Call(t, w.Client(), do, "a", &act{What: "delete"})
		wantJournal(t, w, "a", client.JournalOptions{}, "[] <nil>")
		wantJournal(t, w, "a", client.JournalOptions{Cursor: first}, "the entity was deleted")
		sale(t, w, "a", "EUR", 7)
		sale(t, w, "a", "EUR", 8)
		wantJournal(t, w, "a", client.JournalOptions{Cursor: first}, "the entity was deleted")
	})
}

func TestRetention(t *testing.T) {
	p := program{retention: []entity.JournalOption{entity.RetainFor(24 * time.Hour), entity.RetainLast(3)}}
	entitytest.Run(t, p.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		first := wantJournal(t, w, "a", client.JournalOptions{}, "[1] <nil>")
		for n := range int64(3) {
			sale(t, w, "a", "EUR", n+2)
		}
		wantJournal(t, w, "a", client.JournalOptions{Cursor: first}, "[2 3 4] <nil>")
		w.Advance(12 * time.Hour)
		sale(t, w, "a", "EUR", 5)
		_, _, err := read(t, w, "a", client.JournalOptions{Cursor: first})
		if e, _ := errors.AsType[*client.Error](err); e == nil || e.Reason != client.ReasonExpired || e.Details["first_sequence"] != "3" {
			t.Errorf("a cursor before the oldest entry: %v", err)
		}
		wantJournal(t, w, "a", client.JournalOptions{From: 1}, "removed entries 1 to 2")

		w.Advance(11 * time.Hour)
		wantJournal(t, w, "a", client.JournalOptions{}, "[3 4 5] <nil>")
		w.Advance(3 * time.Hour)
		last := wantJournal(t, w, "a", client.JournalOptions{}, "[5] <nil>")
		w.Advance(12 * time.Hour)
		wantJournal(t, w, "a", client.JournalOptions{}, "[] <nil>")
		sale(t, w, "a", "EUR", 6)
		wantJournal(t, w, "a", client.JournalOptions{Cursor: last}, "[6] <nil>")
	})
}

func TestShorterRetentionAndClearReachIdleEntities(t *testing.T) {
	entitytest.Run(t, program{}.kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), do, "a", &act{Bytes: 2500})
		entitytest.Call(t, w.Client(), do, "b", &act{Bytes: 3, What: "clear"})
		sale(t, w, "b", "EUR", 4)
		w.Quiesce()
		wantJournal(t, w, "b", client.JournalOptions{}, "[4] <nil>")
		w.Deploy(program{retention: []entity.JournalOption{entity.RetainLast(2)}}.kinds)
		wantJournal(t, w, "a", client.JournalOptions{}, "[1 1] <nil>")
	})
}

func TestInvalidDefinitions(t *testing.T) {
	touch := func(_ *entity.Context, s *sum, _ *act) (*sum, error) { return s, nil }
	for want, define := range map[string]func(shop, total *entity.Kind[*sum]){
		"kept twice":        func(shop, _ *entity.Kind[*sum]) { sales.Keep(shop) },
		"declared for kind": func(_, total *entity.Kind[*sum]) { sales.Keep(total) },
		"name of journal":   func(shop, _ *entity.Kind[*sum]) { entity.NewJournal[*order](shops, "a b").Keep(shop) },
		"at least 1": func(shop, _ *entity.Kind[*sum]) {
			entity.NewJournal[*order](shops, "x").Keep(shop, entity.RetainLast(0))
		},
		"between 1s": func(shop, _ *entity.Kind[*sum]) {
			entity.NewJournal[*order](shops, "x").Keep(shop, entity.RetainFor(0))
		},
		"start at 1":           func(_, total *entity.Kind[*sum]) { entity.Project(total, 0, times(1)) },
		"projected twice":      func(_, total *entity.Kind[*sum]) { entity.Project(total, 1, times(1)) },
		"folds no journal":     func(_, total *entity.Kind[*sum]) { entity.Project(total, 2) },
		`of kind "shop" twice`: func(_, total *entity.Kind[*sum]) { entity.Project(total, 2, times(1), times(2)) },
		"function is nil":      func(_, total *entity.Kind[*sum]) { entity.Project(total, 2, entity.Fold(sales, nil, add(1))) },
		"only through":         func(_, total *entity.Kind[*sum]) { entity.Handle(total, touch) },
		"call the journal's Keep": func(_, total *entity.Kind[*sum]) {
			entity.Project(total, 2, entity.Fold(entity.NewJournal[*order](shops, "x"), byCurrency, add(1)))
		},
	} {
		shop, total := shops.Kind(), totals.Kind()
		entity.Handle(shop, touch)
		sales.Keep(shop)
		entity.Project(total, 1, times(1))
		define(shop, total)
		if _, err := entity.NewRegistry(shop, total); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want an error with %q", err, want)
		}
	}
}

func TestMisuseChangesNothing(t *testing.T) {
	kinds := func() []entity.Definer {
		shop := shops.Kind()
		sales.Keep(shop)
		do.Handle(shop, func(c *entity.Context, s *sum, a *act) (*sum, error) {
			sales.Append(c, &order{Currency: strings.Repeat("x", int(a.GetBytes()))})
			if a.GetWhat() != "" {
				entity.NewJournal[*order](shops, a.GetWhat()).Append(c, &order{})
			}
			return s, nil
		})
		return []entity.Definer{shop}
	}
	entitytest.Run(t, kinds, func(t *testing.T, w *entitytest.World) {
		w.ExpectFault("call the journal's Keep")
		for want, a := range map[string]*act{client.ReasonHandlerPanic: {What: "other"}, client.ReasonTooLarge: {Bytes: 1 << 20}} {
			if _, _, err := client.Call(t.Context(), w.Client(), do, "a", client.NewKey(), a); err == nil || !strings.HasPrefix(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
		}
		wantJournal(t, w, "a", client.JournalOptions{}, "[] <nil>")
	})
}
