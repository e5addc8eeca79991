package entitytest_test

import (
	"testing"

	"writ/actors/account"
	"writ/actors/entitytest"
	accountv1 "writ/proto/writ/account/v1"
)

// A transfer arrives exactly once, wherever the node crashes.
func ExampleExplore() {
	var t *testing.T // the parameter of your test

	entitytest.Explore(t, account.Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), account.Deposit, "alice", &accountv1.Deposit{AmountMinor: 500, Currency: "EUR"})
		entitytest.Call(t, w.Client(), account.Transfer, "alice", &accountv1.Transfer{To: "bob", AmountMinor: 200, Currency: "EUR"})
		w.Quiesce()
		if bob := entitytest.Get(t, w.Client(), account.Accounts, "bob"); bob.GetAmountMinor() != 200 {
			t.Errorf("bob has %v", bob)
		}
	})
}
