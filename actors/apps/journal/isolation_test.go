package journal_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	writv1 "writ/proto/writ/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const notes entity.Table[*testingv1.Told] = "notes"

// writes returns a fold that writes the given number of table entries, each of the given size, for each
// order.
func writes(factor int64, entries, size int) entity.FoldRule[*sum] {
	note := &testingv1.Told{Text: strings.Repeat("x", size)}
	return entity.Fold(sales, byCurrency, func(c *entity.Context, s *sum, o *order) error {
		for i := range entries {
			notes.Put(c, fmt.Sprintf("%05d/%05d", s.GetOrders(), i), note)
		}
		s.AmountMinor += factor * o.GetAmountMinor()
		s.Orders++
		return nil
	})
}

func TestRebuildFitsEveryLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	for name, c := range map[string]struct{ orders, entries, size int }{
		"entries of many orders": {30, 400, 0},
		"entries of one order":   {2, 10_000, 0},
		"bytes":                  {14, 1, 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			entitytest.Run(t, program{}.with(1, writes(1, c.entries, c.size)).kinds, func(t *testing.T, w *entitytest.World) {
				for range c.orders {
					sale(t, w, "a", "EUR", 1)
				}
				wantTotal(t, w, "EUR", int64(c.orders))
				w.Deploy(program{}.with(2, writes(10, c.entries, c.size)).kinds)
				wantTotal(t, w, "EUR", int64(10*c.orders))
				wantStatus(t, w, writv1.Projection_CURRENT, 2, "")
			})
		})
	}
}

// failing returns a fold that adds up orders. For an order with the amount 13, it calls the function fail
// after changing the state.
func failing(factor int64, fail func(*entity.Context) error) entity.FoldRule[*sum] {
	return entity.Fold(sales, byCurrency, func(c *entity.Context, s *sum, o *order) error {
		if err := add(factor)(c, s, o); err != nil || o.GetAmountMinor() != 13 {
			return err
		}
		return fail(c)
	})
}

func unlucky(*entity.Context) error { return errors.New("unlucky") }

func TestFailingRevisionHoldsUpOnlyItself(t *testing.T) {
	for reason, fail := range map[string]func(*entity.Context) error{
		"unlucky":               unlucky,
		"the fold panicked: no": func(*entity.Context) error { panic("no") },
		"a fold must not emit":  func(c *entity.Context) error { c.Emit(shops.To("a"), &order{}); return nil },
		"entities.State": func(c *entity.Context) error {
			notes.Put(c, "large", &testingv1.Told{Text: strings.Repeat("x", 4<<20)})
			return nil
		},
	} {
		t.Run(reason, func(t *testing.T) {
			entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
				sale(t, w, "a", "EUR", 1)
				sale(t, w, "a", "EUR", 13)
				w.Quiesce()
				w.ExpectFault("a projection needs attention")
				w.Deploy(program{revisions: map[uint32]entity.FoldRule[*sum]{1: times(1), 2: failing(10, fail)}}.kinds)
				wantStatus(t, w, writv1.Projection_STUCK, 1, `entry 2 in journal "sales" of shop/a: revision 2 failed`)
				wantStatus(t, w, writv1.Projection_STUCK, 1, reason)
				sale(t, w, "a", "EUR", 2)
				wantTotal(t, w, "EUR", 16)

				w.Deploy(program{}.with(2, failing(10, fail)).kinds)
				sale(t, w, "a", "EUR", 4)
				w.Deploy(first.kinds)
				wantTotal(t, w, "EUR", 20)

				w.Deploy(second.kinds) // deploying the fix is enough; no lane needs a replay
				wantTotal(t, w, "EUR", 200)
				wantShares(t, w, "EUR", "a=200")
			})
		})
	}
}

func TestFailingServingRevisionLetsItsFixRebuild(t *testing.T) {
	entitytest.Run(t, program{}.with(1, failing(1, unlucky)).kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		w.Quiesce()
		w.ExpectFault("the former revision of a read model, is stuck")
		release := w.Hold("total")
		sale(t, w, "a", "EUR", 13)
		w.Deploy(program{revisions: map[uint32]entity.FoldRule[*sum]{1: failing(1, unlucky), 2: times(10)}}.kinds)
		release()
		wantTotal(t, w, "EUR", 140)
	})
}

func TestFailingFoldWithoutARebuildParksOnlyItsLane(t *testing.T) {
	entitytest.Run(t, program{}.with(1, failing(1, unlucky)).kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		w.Quiesce()
		w.ExpectFault("unlucky")
		w.ExpectFault("a projection needs attention")
		sale(t, w, "a", "EUR", 13)
		sale(t, w, "b", "EUR", 2)
		wantStatus(t, w, writv1.Projection_STUCK, 1, "the lane from shop/a to total/EUR is parked")
		wantTotal(t, w, "EUR", 3)
	})
}

// wantRefusals checks that every way of reading the totals is refused with the given text.
func wantRefusals(t *testing.T, w *entitytest.World, want string) {
	t.Helper()
	cl := w.Client()
	for name, read := range map[string]func(context.Context) error{
		"a read":        func(ctx context.Context) error { _, _, err := client.Get(ctx, cl, totals, "EUR"); return err },
		"an unknown id": func(ctx context.Context) error { _, _, err := client.Get(ctx, cl, totals, "XXX"); return err },
		"a query": func(ctx context.Context) error {
			_, _, err := client.Ask(ctx, cl, shares, "EUR", &testingv1.Touch{})
			return err
		},
		"a list": func(ctx context.Context) error {
			_, err := client.ListPage(ctx, cl, totals, client.ListOptions{States: true})
			return err
		},
		"a stream": func(ctx context.Context) (err error) {
			for _, err = range client.Watch(ctx, cl, totals, client.WatchOptions{Existing: true}) {
				break
			}
			return err
		},
		"a count": func(ctx context.Context) error { _, err := client.Count(ctx, cl, totals); return err },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		if err := read(ctx); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want an error with %q", name, err, want)
		}
		cancel()
	}
}

func TestModelThatCannotServeSaysWhy(t *testing.T) {
	entitytest.Run(t, program{}.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		sale(t, w, "b", "EUR", 2)
		entitytest.Call(t, w.Client(), do, "a", &act{What: "delete"})
		w.ExpectFault("a projection needs attention")
		w.Deploy(first.kinds)
		wantRefusals(t, w, "cannot serve: revision 1 lacks 1 entries")
		if got := ids(t, w, client.ListOptions{Partial: true}); len(got) != 1 {
			t.Errorf("a partial list has %v", got)
		}
		w.Deploy(program{total: []entity.KindOption{entity.AllowGaps()}}.with(1, times(1)).kinds)
		wantTotal(t, w, "EUR", 2)
		wantTotal(t, w, "XXX", 0)
	})
}

func TestModelThatIsBeingBuiltSaysSo(t *testing.T) {
	entitytest.Run(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		wantTotal(t, w, "EUR", 0) // there is nothing to fold
		if got := ids(t, w, client.ListOptions{}); len(got) > 0 {
			t.Errorf("the totals are %v", got)
		}
		release := w.Hold("total")
		w.Deploy(program{}.kinds)
		sale(t, w, "a", "EUR", 1)
		w.Deploy(first.kinds)
		wantRefusals(t, w, "does not serve yet: revision 1 is being built")
		release()
		wantTotal(t, w, "EUR", 1)
	})
}

// Deploy rarely meets the node's own rebuild at a bad moment, so each run deploys many revisions.
func TestDeployWaitsForTheRebuild(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	entitytest.Shuffle(t, first.kinds, func(t *testing.T, w *entitytest.World) {
		sale(t, w, "a", "EUR", 1)
		for revision := uint32(2); revision < 20; revision++ {
			sale(t, w, "b", "EUR", 1)
			w.Deploy(program{}.with(revision, times(10*int64(revision))).kinds)
			want := 10 * int64(revision*revision)
			if got := entitytest.Get(t, w.Client(), totals, "EUR").GetAmountMinor(); got != want {
				t.Errorf("the total is %d, want %d", got, want)
			}
		}
	})
}
