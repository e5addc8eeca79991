package account_test

import (
	"math"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
)

func TestStatementAddsUp(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		for _, p := range []*accountv1.Posted{
			{AmountMinor: 5, Currency: "EUR", Day: "2026-02-28"},
			{AmountMinor: -2, Currency: "EUR", Day: "2026-02-28"},
			{AmountMinor: 7, Currency: "USD", Day: "2026-02-28"},
			{AmountMinor: 1, Currency: "EUR", Day: "2026-03-01"},
		} {
			w.Emit(ann, all, p)
		}
		w.Quiesce()

		february := &accountv1.DayTotals{ByCurrency: map[string]*accountv1.Total{
			"EUR": {AmountMinor: 3, Postings: 2},
			"USD": {AmountMinor: 7, Postings: 1},
		}}
		want := &accountv1.Statement{
			ByCurrency: map[string]*accountv1.Total{
				"EUR": {AmountMinor: 4, Postings: 3},
				"USD": {AmountMinor: 7, Postings: 1},
			},
			ByDay: map[string]*accountv1.DayTotals{
				"2026-02-28": february,
				"2026-03-01": {ByCurrency: map[string]*accountv1.Total{"EUR": {AmountMinor: 1, Postings: 1}}},
			},
		}
		entitytest.Equal(t, entitytest.Get(t, w.Client(), account.Statements, all.ID), want)
		for day, want := range map[string]*accountv1.DayTotals{"2026-02-28": february, "2026-01-01": {}} {
			entitytest.Equal(t, entitytest.Ask(t, w.Client(), account.Day, all.ID, &accountv1.DayQuery{Day: day}), want)
		}
	})
}

// TestStatementNeverWraps: each account fits, but all of them together may not.
func TestStatementNeverWraps(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		for i, step := range []struct {
			amount int64
			want   *accountv1.Total
		}{
			{math.MaxInt64, &accountv1.Total{AmountMinor: math.MaxInt64}},
			{math.MaxInt64, &accountv1.Total{AmountMinor: math.MaxInt64, Exact: "18446744073709551614"}},
			{math.MaxInt64, &accountv1.Total{AmountMinor: math.MaxInt64, Exact: "27670116110564327421"}},
			{-math.MaxInt64, &accountv1.Total{AmountMinor: math.MaxInt64, Exact: "18446744073709551614"}},
			{-math.MaxInt64, &accountv1.Total{AmountMinor: math.MaxInt64}},
			{-math.MaxInt64, &accountv1.Total{}},
			{math.MinInt64, &accountv1.Total{AmountMinor: math.MinInt64}},
			{-1, &accountv1.Total{AmountMinor: math.MinInt64, Exact: "-9223372036854775809"}},
			{2, &accountv1.Total{AmountMinor: math.MinInt64 + 1}},
		} {
			w.Emit(ann, all, &accountv1.Posted{AmountMinor: step.amount, Currency: "EUR", Day: firstDay})
			w.Quiesce()
			step.want.Postings = uint64(i + 1)
			statement := entitytest.Get(t, w.Client(), account.Statements, all.ID)
			entitytest.Equal(t, statement.GetByCurrency()["EUR"], step.want)
			entitytest.Equal(t, statement.GetByDay()[firstDay].GetByCurrency()["EUR"], step.want)
		}
	})
}

func TestDayEndsAtMidnightUTC(t *testing.T) {
	t.Parallel()
	entitytest.Run(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		w.Advance(24*time.Hour - time.Second)
		for i, want := range []string{firstDay, "2000-01-02"} {
			entitytest.Call(t, w.Client(), account.Deposit, ann.ID, &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"})
			if got := entitytest.Emitted[*accountv1.Posted](w)[i].Message.GetDay(); got != want {
				t.Errorf("posted on %s, want %s", got, want)
			}
			w.Advance(time.Second)
		}
	})
}
