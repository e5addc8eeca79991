package account_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
)

// firstDay is where a world's clock starts.
const firstDay = "2000-01-01"

var (
	ann = entity.To(account.AccountKind, "ann")
	bob = entity.To(account.AccountKind, "bob")
	all = entity.To(account.StatementKind, account.StatementID)
)

type emission struct {
	To    entity.Address
	Event proto.Message
}

// wantAnn checks what ann holds, and what she has emitted.
func wantAnn(t *testing.T, w *entitytest.World, state *accountv1.Balance, emitted []emission) {
	t.Helper()
	entitytest.Equal(t, entitytest.Get(t, w.Client(), account.Accounts, ann.ID), state)
	var got []emission
	for _, e := range entitytest.Emitted[proto.Message](w) {
		if e.From.ID == ann.ID {
			got = append(got, emission{entity.To(e.To.Kind, e.To.ID), e.Message})
		}
	}
	if diff := cmp.Diff(emitted, got, protocmp.Transform()); diff != "" {
		t.Errorf("emitted (-want +got):\n%s", diff)
	}
}

func posted(amount int64, currency string) emission {
	return emission{To: all, Event: &accountv1.Posted{AmountMinor: amount, Currency: currency, Day: firstDay}}
}

func TestCommands(t *testing.T) {
	t.Parallel()
	const most = math.MaxInt64
	offer := func(amount int64) emission {
		return emission{To: bob, Event: &accountv1.CreditOffered{AmountMinor: amount, Currency: "EUR"}}
	}
	eur := func(amount int64) *accountv1.Balance {
		return &accountv1.Balance{AmountMinor: amount, Currency: "EUR"}
	}
	tests := []struct {
		name    string
		state   *accountv1.Balance
		command proto.Message
		want    *accountv1.Balance
		emitted []emission
		code    entity.Code // of a rejection
		reason  account.Reason
	}{
		{name: "first deposit fixes the currency", state: &accountv1.Balance{}, command: &accountv1.Deposit{AmountMinor: 5, Currency: "EUR"}, want: eur(5), emitted: []emission{posted(5, "EUR")}},
		{name: "deposit", state: eur(5), command: &accountv1.Deposit{AmountMinor: 7, Currency: "EUR"}, want: eur(12), emitted: []emission{posted(7, "EUR")}},
		{name: "deposit up to the limit", state: eur(1), command: &accountv1.Deposit{AmountMinor: most - 1, Currency: "EUR"}, want: eur(most), emitted: []emission{posted(most-1, "EUR")}},
		{name: "deposit over the limit", state: eur(1), command: &accountv1.Deposit{AmountMinor: most, Currency: "EUR"}, code: entity.OutOfRange, reason: account.Overflow},
		{name: "deposit leaves room for refunds", state: &accountv1.Balance{AmountMinor: 1, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 4}, command: &accountv1.Deposit{AmountMinor: most - 4, Currency: "EUR"}, code: entity.OutOfRange, reason: account.Overflow},
		{name: "deposit of nothing", state: eur(5), command: &accountv1.Deposit{Currency: "EUR"}, code: entity.OutOfRange, reason: account.AmountNotPositive},
		{name: "deposit of less than nothing", state: eur(5), command: &accountv1.Deposit{AmountMinor: math.MinInt64, Currency: "EUR"}, code: entity.OutOfRange, reason: account.AmountNotPositive},
		{name: "deposit without currency", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1}, code: entity.FailedPrecondition, reason: account.CurrencyMalformed},
		{name: "deposit in small letters", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1, Currency: "eur"}, code: entity.FailedPrecondition, reason: account.CurrencyMalformed},
		{name: "deposit in one letter of three bytes", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1, Currency: "€"}, code: entity.FailedPrecondition, reason: account.CurrencyMalformed},
		{name: "deposit in four letters", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1, Currency: "EURO"}, code: entity.FailedPrecondition, reason: account.CurrencyMalformed},
		{name: "deposit in another currency", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1, Currency: "USD"}, code: entity.FailedPrecondition, reason: account.OtherCurrency},
		{name: "an empty account keeps its currency", state: eur(0), command: &accountv1.Deposit{AmountMinor: 1, Currency: "USD"}, code: entity.FailedPrecondition, reason: account.OtherCurrency},

		{
			name: "reference", state: eur(5), command: &accountv1.Withdraw{AmountMinor: 2, Currency: "EUR", Reference: "rent"}, want: eur(3),
			emitted: []emission{{To: all, Event: &accountv1.Posted{AmountMinor: -2, Currency: "EUR", Day: firstDay, Reference: "rent"}}},
		},
		{
			name: "longest reference", state: eur(5), command: &accountv1.Deposit{AmountMinor: 2, Currency: "EUR", Reference: strings.Repeat("x", 4096)}, want: eur(7),
			emitted: []emission{{To: all, Event: &accountv1.Posted{AmountMinor: 2, Currency: "EUR", Day: firstDay, Reference: strings.Repeat("x", 4096)}}},
		},
		{name: "reference too long", state: eur(5), command: &accountv1.Deposit{AmountMinor: 1, Currency: "EUR", Reference: strings.Repeat("x", 4097)}, code: entity.OutOfRange, reason: account.ReferenceTooLong},

		{name: "withdraw", state: eur(5), command: &accountv1.Withdraw{AmountMinor: 2, Currency: "EUR"}, want: eur(3), emitted: []emission{posted(-2, "EUR")}},
		{name: "withdraw everything", state: eur(5), command: &accountv1.Withdraw{AmountMinor: 5, Currency: "EUR"}, want: eur(0), emitted: []emission{posted(-5, "EUR")}},
		{name: "withdraw too much", state: eur(5), command: &accountv1.Withdraw{AmountMinor: 6, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.Overdraft},
		{name: "withdraw from a new account", state: &accountv1.Balance{}, command: &accountv1.Withdraw{AmountMinor: 1, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.Overdraft},
		{name: "withdraw nothing", state: eur(5), command: &accountv1.Withdraw{Currency: "EUR"}, code: entity.OutOfRange, reason: account.AmountNotPositive},
		{name: "withdraw a negative amount", state: eur(5), command: &accountv1.Withdraw{AmountMinor: -1, Currency: "EUR"}, code: entity.OutOfRange, reason: account.AmountNotPositive},
		{name: "withdraw another currency", state: eur(5), command: &accountv1.Withdraw{AmountMinor: 1, Currency: "USD"}, code: entity.FailedPrecondition, reason: account.OtherCurrency},

		{
			name: "transfer", state: eur(5), command: &accountv1.Transfer{To: "bob", AmountMinor: 2, Currency: "EUR"},
			want:    &accountv1.Balance{AmountMinor: 3, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 2},
			emitted: []emission{offer(2), posted(-2, "EUR")},
		},
		{
			name: "second transfer", state: &accountv1.Balance{AmountMinor: 3, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 2}, command: &accountv1.Transfer{To: "bob", AmountMinor: 3, Currency: "EUR"},
			want:    &accountv1.Balance{Currency: "EUR", PendingTransfers: 2, InFlightMinor: 5},
			emitted: []emission{offer(3), posted(-3, "EUR")},
		},
		{name: "transfer too much", state: eur(5), command: &accountv1.Transfer{To: "bob", AmountMinor: 6, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.Overdraft},
		{name: "transfer what is in flight", state: &accountv1.Balance{Currency: "EUR", PendingTransfers: 1, InFlightMinor: 5}, command: &accountv1.Transfer{To: "bob", AmountMinor: 1, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.Overdraft},
		{name: "transfer to oneself", state: eur(5), command: &accountv1.Transfer{To: "ann", AmountMinor: 1, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.TransferToSelf},
		{name: "transfer to a name that is too long", state: eur(5), command: &accountv1.Transfer{To: strings.Repeat("x", 256), AmountMinor: 1, Currency: "EUR"}, code: entity.OutOfRange, reason: account.ReceiverTooLong},
		{name: "transfer to nobody", state: eur(5), command: &accountv1.Transfer{AmountMinor: 1, Currency: "EUR"}, code: entity.FailedPrecondition, reason: account.ReceiverMissing},
		{name: "transfer nothing", state: eur(5), command: &accountv1.Transfer{To: "bob", Currency: "EUR"}, code: entity.OutOfRange, reason: account.AmountNotPositive},
		{name: "transfer another currency", state: eur(5), command: &accountv1.Transfer{To: "bob", AmountMinor: 1, Currency: "USD"}, code: entity.FailedPrecondition, reason: account.OtherCurrency},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			entitytest.Run(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
				w.Put(ann, tt.state)
				out, err := w.Client().Submit(t.Context(), ann.Kind, ann.ID, "key", tt.command, client.SubmitOptions{})
				if tt.want == nil {
					r, ok := errors.AsType[*client.RejectedError](err)
					if !ok || entity.Code(r.Code) != tt.code || r.Reason != string(tt.reason) || r.Message == "" {
						t.Errorf("got %#v, want the rejection %d %s with a text", err, tt.code, tt.reason)
					}
					wantAnn(t, w, tt.state, nil)
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				entitytest.Equal(t, out.Reply, proto.Message(tt.want))
				wantAnn(t, w, tt.want, tt.emitted)
			})
		})
	}
}

func TestEvents(t *testing.T) {
	t.Parallel()
	taken := emission{To: bob, Event: &accountv1.CreditTaken{AmountMinor: 4, Currency: "EUR"}}
	refused := func(why account.Reason) emission {
		return emission{To: bob, Event: &accountv1.CreditRefused{AmountMinor: 4, Currency: "EUR", Reason: string(why)}}
	}
	pending := &accountv1.Balance{AmountMinor: 1, Currency: "EUR", PendingTransfers: 2, InFlightMinor: 10}
	tests := []struct {
		name    string
		state   *accountv1.Balance
		event   proto.Message
		want    *accountv1.Balance
		emitted []emission
	}{
		{
			name: "credit to a new account", state: &accountv1.Balance{}, event: &accountv1.CreditOffered{AmountMinor: 4, Currency: "EUR"},
			want:    &accountv1.Balance{AmountMinor: 4, Currency: "EUR"},
			emitted: []emission{taken, posted(4, "EUR")},
		},
		{
			name: "credit", state: &accountv1.Balance{AmountMinor: 1, Currency: "EUR"}, event: &accountv1.CreditOffered{AmountMinor: 4, Currency: "EUR"},
			want:    &accountv1.Balance{AmountMinor: 5, Currency: "EUR"},
			emitted: []emission{taken, posted(4, "EUR")},
		},
		{
			name: "credit in another currency is sent back", state: &accountv1.Balance{Currency: "USD"}, event: &accountv1.CreditOffered{AmountMinor: 4, Currency: "EUR"},
			want:    &accountv1.Balance{Currency: "USD"},
			emitted: []emission{refused(account.OtherCurrency)},
		},
		{
			name: "credit that does not fit is sent back", state: &accountv1.Balance{AmountMinor: math.MaxInt64 - 3, Currency: "EUR"}, event: &accountv1.CreditOffered{AmountMinor: 4, Currency: "EUR"},
			want:    &accountv1.Balance{AmountMinor: math.MaxInt64 - 3, Currency: "EUR"},
			emitted: []emission{refused(account.Overflow)},
		},
		{
			name: "transfer taken", state: pending, event: &accountv1.CreditTaken{AmountMinor: 4, Currency: "EUR"},
			want: &accountv1.Balance{AmountMinor: 1, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 6},
		},
		{
			name: "transfer refused", state: pending, event: &accountv1.CreditRefused{AmountMinor: 4, Currency: "EUR", Reason: "OVERFLOW"},
			want:    &accountv1.Balance{AmountMinor: 5, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 6},
			emitted: []emission{posted(4, "EUR")},
		},
		{
			name: "refund to a full account", state: &accountv1.Balance{AmountMinor: math.MaxInt64 - 4, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 4}, event: &accountv1.CreditRefused{AmountMinor: 4, Currency: "EUR", Reason: "OVERFLOW"},
			want:    &accountv1.Balance{AmountMinor: math.MaxInt64, Currency: "EUR"},
			emitted: []emission{posted(4, "EUR")},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			entitytest.Run(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
				w.Put(ann, tt.state)
				w.Put(bob, pending) // he takes her answer
				w.Emit(bob, ann, tt.event)
				w.Quiesce()
				wantAnn(t, w, tt.want, tt.emitted)
			})
		})
	}
}

func TestAnswerToNoTransferIsRejected(t *testing.T) {
	t.Parallel()
	for name, state := range map[string]*accountv1.Balance{
		"none pending": {AmountMinor: 5, Currency: "EUR"},
		"less pending": {AmountMinor: 5, Currency: "EUR", PendingTransfers: 1, InFlightMinor: 3},
	} {
		for _, event := range []proto.Message{
			&accountv1.CreditTaken{AmountMinor: 4, Currency: "EUR"},
			&accountv1.CreditRefused{AmountMinor: 4, Currency: "EUR"},
		} {
			t.Run(name, func(t *testing.T) {
				entitytest.Run(t, account.Kinds, func(_ *testing.T, w *entitytest.World) {
					w.ExpectFault("NOTHING_PENDING")
					w.Put(ann, state)
					w.Emit(bob, ann, event)
				})
			})
		}
	}
}

func TestRefusedTransferComesBack(t *testing.T) {
	t.Parallel()
	entitytest.Explore(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		w.Put(bob, &accountv1.Balance{Currency: "USD"})
		before := entitytest.Call(t, w.Client(), account.Deposit, ann.ID, &accountv1.Deposit{AmountMinor: 5, Currency: "EUR"})
		entitytest.Call(t, w.Client(), account.Transfer, ann.ID, &accountv1.Transfer{To: bob.ID, AmountMinor: 2, Currency: "EUR"})
		w.Quiesce()
		entitytest.Equal(t, entitytest.Get(t, w.Client(), account.Accounts, ann.ID), before)
		statement := entitytest.Get(t, w.Client(), account.Statements, all.ID)
		entitytest.Equal(t, statement.GetByCurrency()["EUR"], &accountv1.Total{AmountMinor: 5, Postings: 3})
	})
}
