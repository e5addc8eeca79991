package journal_test

import (
	"fmt"
	"strings"
	"testing"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	writv1 "writ/proto/writ/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

type (
	order = testingv1.Order
	sum   = testingv1.Sum
	act   = testingv1.Act
	entry = entity.JournalEntry[*order]
)

// Shops keep their orders, and totals add them up.
const (
	shops  entity.Name[*sum]  = "shop"
	totals entity.Name[*sum]  = "total"
	byShop entity.Table[*sum] = "by-shop"
)

var (
	sell   = entity.NewCommand[*order, *sum](shops)
	do     = entity.NewCommand[*act, *sum](shops)
	sales  = entity.NewJournal[*order](shops, "sales")
	shares = entity.NewQuery[*testingv1.Touch, *testingv1.Told](totals)
)

// program describes the kinds of one version of the application's binary.
type program struct {
	retention []entity.JournalOption
	shop      []entity.KindOption
	total     []entity.KindOption
	revisions map[uint32]entity.FoldRule[*sum]
}

func (p program) kinds() []entity.Definer {
	shop := shops.Kind(p.shop...)
	sales.Keep(shop, p.retention...)
	sell.Handle(shop, func(c *entity.Context, s *sum, o *order) (*sum, error) {
		sales.Append(c, o)
		if o.GetAmountMinor() < 0 {
			return nil, c.Reject(entity.OutOfRange, "NEGATIVE", "no")
		}
		s.Orders++
		return s, nil
	})
	do.Handle(shop, func(c *entity.Context, s *sum, a *act) (*sum, error) {
		for i := range a.GetBytes() {
			sales.Append(c, &order{AmountMinor: 1, Currency: strings.ReplaceAll(a.GetText(), "#", fmt.Sprint(i))})
		}
		switch a.GetWhat() {
		case "delete":
			c.Delete()
		case "clear":
			sales.Clear(c)
		}
		return s, nil
	})
	if len(p.revisions) == 0 {
		return []entity.Definer{shop}
	}
	total := totals.Kind(p.total...)
	for revision, fold := range p.revisions {
		entity.Project(total, revision, fold)
	}
	shares.Read(total, func(c *entity.Context, _ *sum, _ *testingv1.Touch) (*testingv1.Told, error) {
		var all []string
		for id, share := range byShop.Range(c, "", "") {
			all = append(all, fmt.Sprint(id, "=", share.GetAmountMinor()))
		}
		return &testingv1.Told{Text: strings.Join(all, " ")}, nil
	})
	return []entity.Definer{shop, total}
}

func (p program) with(revision uint32, fold entity.FoldRule[*sum]) program {
	p.revisions = map[uint32]entity.FoldRule[*sum]{revision: fold}
	return p
}

func byCurrency(e entry) string { return e.Event.GetCurrency() }

// times returns a fold that multiplies amounts by factor, so that a total shows which revision computed it.
// An order that is a gift deletes the total.
func times(factor int64) entity.FoldRule[*sum] { return entity.Fold(sales, byCurrency, add(factor)) }

func add(factor int64) func(*entity.Context, *sum, *order) error {
	return func(c *entity.Context, s *sum, o *order) error {
		s.AmountMinor += factor * o.GetAmountMinor()
		s.Orders++
		share, _ := byShop.Get(c, c.Source().ID)
		byShop.Put(c, c.Source().ID, &sum{AmountMinor: share.GetAmountMinor() + factor*o.GetAmountMinor()})
		if o.GetGift() {
			c.Delete()
		}
		return nil
	}
}

func sale(t *testing.T, w *entitytest.World, shop, currency string, amount int64) {
	t.Helper()
	entitytest.Call(t, w.Client(), sell, shop, &order{AmountMinor: amount, Currency: currency})
}

func wantTotal(t *testing.T, w *entitytest.World, id string, amount int64) {
	t.Helper()
	w.Quiesce()
	if got := entitytest.Get(t, w.Client(), totals, id).GetAmountMinor(); got != amount {
		t.Errorf("total %s is %d, want %d", id, got, amount)
	}
}

func wantShares(t *testing.T, w *entitytest.World, id, want string) {
	t.Helper()
	if got := entitytest.Ask(t, w.Client(), shares, id, &testingv1.Touch{}).GetText(); got != want {
		t.Errorf("the table of total %s has %q, want %q", id, got, want)
	}
}

func wantStatus(t *testing.T, w *entitytest.World, state writv1.Projection_State, serving uint32, reason string) *writv1.Projection {
	t.Helper()
	w.Quiesce()
	p, err := w.Client().Projection(t.Context(), string(totals))
	if err != nil || p.GetState() != state || p.GetServingRevision() != serving || !strings.Contains(p.GetReason(), reason) {
		t.Errorf("the projection is {%v}, %v; want %v, serving revision %d, with %q", p, err, state, serving, reason)
	}
	return p
}

// read returns the amounts in a journal, and the last cursor.
func read(t *testing.T, w *entitytest.World, shop string, o client.JournalOptions) (amounts []int64, cursor string, _ error) {
	t.Helper()
	for e, err := range client.ReadJournal(t.Context(), w.Client(), sales, shop, o) {
		if err != nil {
			return amounts, cursor, err
		}
		amounts, cursor = append(amounts, e.Event.GetAmountMinor()), e.Cursor
	}
	return amounts, cursor, nil
}

func wantJournal(t *testing.T, w *entitytest.World, shop string, o client.JournalOptions, want string) (cursor string) {
	t.Helper()
	amounts, cursor, err := read(t, w, shop, o)
	if got := fmt.Sprint(amounts, err); !strings.Contains(got, want) {
		t.Errorf("the journal of %s with %+v: %s, want %s", shop, o, got, want)
	}
	return cursor
}
