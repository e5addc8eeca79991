package refund

import (
	"testing"
	"time"

	"writ/actors/entitytest"
	v1 "writ/examples/sagas/proto/refunds/v1"
)

func TestRefundIsPaidOrReturnsToTheBudget(t *testing.T) {
	var bank *entitytest.Receiver
	entitytest.ExploreFailuresWith(t, Kinds, func(t *testing.T, w *entitytest.World) {
		bank = w.Sink("bank", nil)
		entitytest.Call(t, w.Client(), Fund, "support", &v1.Budget{Cents: 9000})
		entitytest.Start(t, w.Client(), Claim, "r1", &v1.Claim{Account: "ann", Cents: 5000})
		w.Advance(time.Hour)
		entitytest.Start(t, w.Client(), Decide, "r1", &v1.Decide{Approved: true})
	}, func(t *testing.T, w *entitytest.World) {
		status := entitytest.Get(t, w.Client(), Refunds, "r1").Status
		got := [2]int{len(bank.Received()), int(entitytest.Get(t, w.Client(), Budgets, "support").Cents)}
		if got != map[string][2]int{"paid": {1, 4000}, "denied": {0, 9000}}[status] {
			t.Errorf("the refund is %s, with payouts and budget %v", status, got)
		}
	}, entitytest.ExploreOptions{MustFinish: true})
}

func TestOnlySmallClaimsArePaidWithoutApproval(t *testing.T) {
	entitytest.Run(t, Kinds, func(t *testing.T, w *entitytest.World) {
		w.Sink("bank", nil)
		c := w.Client()
		entitytest.Call(t, c, Fund, "support", &v1.Budget{Cents: 9000})
		for id, cents := range map[string]int64{"small": 1000, "large": 5000, "denied": 500} {
			entitytest.Equal(t, entitytest.Call(t, c, Claim, id, &v1.Claim{Account: "ann", Cents: cents}), &v1.Refund{Status: "waiting"})
		}
		w.Advance(71 * time.Hour)
		entitytest.Call(t, c, Decide, "denied", &v1.Decide{})
		w.Advance(2 * time.Hour)
		entitytest.Equal(t, entitytest.Get(t, c, Refunds, "small"), &v1.Refund{Status: "paid"})
		entitytest.Equal(t, entitytest.Get(t, c, Budgets, "support"), &v1.Budget{Cents: 8000})
	})
}

func TestDenialWithdrawsAPaymentThatWaits(t *testing.T) {
	entitytest.Shuffle(t, Kinds, func(t *testing.T, w *entitytest.World) {
		w.RunFunctions()
		bank, c := w.Sink("bank", nil), w.Client()
		release := w.Hold("bank")
		entitytest.Call(t, c, Fund, "support", &v1.Budget{Cents: 9000})
		entitytest.Rejected(t, c, Decide, "r1", &v1.Decide{}, "NOT_WAITING")
		entitytest.Call(t, c, Claim, "r1", &v1.Claim{Account: "ann", Cents: 1000})
		entitytest.Call(t, c, Decide, "r1", &v1.Decide{Approved: true})
		w.Advance(time.Minute)
		entitytest.Call(t, c, Decide, "r1", &v1.Decide{})
		w.Advance(time.Minute)
		release()
		w.FinishSagas()
		entitytest.Equal(t, entitytest.Get(t, c, Refunds, "r1"), &v1.Refund{Status: "denied"})
		entitytest.Rejected(t, c, Decide, "r1", &v1.Decide{}, "NOT_WAITING")
		if len(bank.Received()) > 0 {
			t.Error("the bank has paid")
		}
	})
}
