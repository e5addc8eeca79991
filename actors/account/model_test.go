package account_test

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"testing"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
)

const accounts = 5

// randomCommand sends one of a small world: two currencies, and now and then an amount near the
// limit. It returns the money that has come into the bank.
func randomCommand(t *testing.T, c *client.Client, random *rand.Rand) (currency string, supplied int64) {
	t.Helper()
	id := func() string { return fmt.Sprint(random.IntN(accounts)) }
	amount := random.Int64N(100) - 2
	if random.IntN(10) == 0 {
		amount = math.MaxInt64 - random.Int64N(200)
	}
	currency = []string{"EUR", "EUR", "EUR", "USD"}[random.IntN(4)]
	var b *accountv1.Balance
	var err error
	switch ctx, key := t.Context(), client.NewKey(); random.IntN(6) {
	case 0:
		supplied = amount
		b, _, err = client.Call(ctx, c, account.Deposit, id(), key, &accountv1.Deposit{AmountMinor: amount, Currency: currency})
	case 1:
		supplied = -amount
		b, _, err = client.Call(ctx, c, account.Withdraw, id(), key, &accountv1.Withdraw{AmountMinor: amount, Currency: currency})
	default:
		b, _, err = client.Call(ctx, c, account.Transfer, id(), key, &accountv1.Transfer{To: id(), AmountMinor: amount, Currency: currency})
	}
	if _, rejected := errors.AsType[*client.RejectedError](err); rejected {
		return currency, 0
	}
	if err != nil || b.GetAmountMinor() < 0 || b.GetAmountMinor() > math.MaxInt64-b.GetInFlightMinor() {
		t.Fatalf("balance %v, error %v", b, err)
	}
	return currency, supplied
}

// sums may be more than one account can hold.
type sums map[string]*big.Int

func (s sums) add(currency string, amount int64) { s[currency].Add(s[currency], big.NewInt(amount)) }

func TestMoneyIsConserved(t *testing.T) {
	t.Parallel()
	entitytest.Shuffle(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		random := rand.New(rand.NewPCG(w.Seed(), 0))
		supplied, held := sums{"EUR": {}, "USD": {}}, sums{"EUR": {}, "USD": {}, "": {}}
		release := w.Hold(account.AccountKind) // so that transfers pile up
		for i := range 200 {
			if i == 60 {
				release()
			}
			supplied.add(randomCommand(t, w.Client(), random))
		}
		w.Quiesce()
		for id := range accounts {
			b := entitytest.Get(t, w.Client(), account.Accounts, fmt.Sprint(id))
			if b.GetPendingTransfers() != 0 || b.GetInFlightMinor() != 0 || b.GetAmountMinor() < 0 {
				t.Errorf("account %d ends with %v", id, b)
			}
			held.add(b.GetCurrency(), b.GetAmountMinor())
		}
		statement := entitytest.Get(t, w.Client(), account.Statements, all.ID)
		for currency, want := range supplied {
			total := statement.GetByCurrency()[currency]
			if stated := cmp.Or(total.GetExact(), fmt.Sprint(total.GetAmountMinor())); stated != want.String() || held[currency].Cmp(want) != 0 {
				t.Errorf("%s: %v were supplied, the accounts hold %v, the statement says %s", currency, want, held[currency], stated)
			}
			entitytest.Equal(t, statement.GetByDay()[firstDay].GetByCurrency()[currency], total)
		}
	})
}
