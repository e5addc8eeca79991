// Package refund is a saga that sets money aside, and waits up to three days for an approval before it pays.
package refund

import (
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	v1 "writ/examples/sagas/proto/refunds/v1"
)

// The kinds.
const (
	Refunds entity.Name[*v1.Refund] = "refund"
	Budgets entity.Name[*v1.Budget] = "budget"
)

// The commands and the sink.
var (
	Claim  = entity.NewCommand[*v1.Claim, *v1.Refund](Refunds)
	Decide = entity.NewCommand[*v1.Decide, *v1.Refund](Refunds)
	Fund   = entity.NewCommand[*v1.Budget, *v1.Budget](Budgets)
	Spend  = entity.NewCommand[*v1.Spend, *v1.Budget](Budgets)
	Bank   = entity.NewSink[*v1.Claim, *emptypb.Empty](Refunds, "bank", `{"http": {"key_window": "24h", "declined": [402]}}`)
)

// Kinds defines refunds and their budget.
func Kinds() []entity.Definer { return []entity.Definer{refunds(), budgets()} }

func refunds() entity.Definer {
	k := Refunds.Kind()
	Bank.ForSagas(k)
	claim := Claim.Saga(k, 4*24*time.Hour)
	review := entity.NewStep[*v1.Budget](claim, "review")
	decided := entity.NewStep[*v1.Decide](claim, "decided")
	overdue := entity.NewRecovery(claim, "overdue")
	paid := entity.NewStep[*emptypb.Empty](claim, "paid")

	claim.Start(func(c *entity.Context, _ *v1.Refund, cmd *v1.Claim) (*entity.Next, error) {
		if cmd.Cents < 1 {
			return nil, c.Invalid("cents", "must be positive")
		}
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "CLAIMED", "this refund has been claimed")
		}
		undo := Fund.Request("support", &v1.Budget{Cents: cmd.Cents})
		return Spend.Request("support", &v1.Spend{Cents: cmd.Cents}).Undo(undo).Then(review), nil
	})
	// [START wait]
	review.Handle(func(_ *entity.Context, refund *v1.Refund, _ *v1.Budget) (*entity.Next, error) {
		refund.Status = "waiting"
		return claim.Reply(refund, entity.Wait(3*24*time.Hour, decided).Otherwise(overdue)), nil
	})
	Decide.Handle(k, func(c *entity.Context, refund *v1.Refund, cmd *v1.Decide) (*v1.Refund, error) {
		switch {
		case !cmd.Approved && claim.Running(c, ""):
			claim.Cancel(c, "") // unlike a signal, this withdraws a payment that waits for the bank
		case cmd.Approved && refund.Status == "waiting":
			refund.Status = "decided"
			decided.Signal(c, "", cmd)
		default:
			return nil, c.Reject(entity.FailedPrecondition, "NOT_WAITING", "the refund needs no decision")
		}
		return refund, nil
	})
	decided.Handle(func(c *entity.Context, _ *v1.Refund, _ *v1.Decide) (*entity.Next, error) {
		return Bank.Request(c.ID(), claim.Command(c)).Irreversible().Then(paid), nil
	})
	// [END wait]
	// [START recovery]
	overdue.Handle(func(c *entity.Context, refund *v1.Refund, why *entity.Rejection) (*entity.Next, error) {
		if claim.Command(c).Cents > 2000 {
			return nil, why
		}
		refund.Status = "decided"
		return Bank.Request(c.ID(), claim.Command(c)).Irreversible().Then(paid), nil
	})
	// [END recovery]
	paid.Handle(func(_ *entity.Context, refund *v1.Refund, _ *emptypb.Empty) (*entity.Next, error) {
		refund.Status = "paid"
		return claim.Finish(refund), nil
	})
	claim.OnUndone(func(_ *entity.Context, refund *v1.Refund, _ *entity.Rejection) error {
		refund.Status = "denied"
		return nil
	})
	return k
}

func budgets() entity.Definer {
	k := Budgets.Kind()
	Fund.Handle(k, func(_ *entity.Context, budget, cmd *v1.Budget) (*v1.Budget, error) {
		budget.Cents += cmd.Cents
		return budget, nil
	})
	Spend.Handle(k, func(c *entity.Context, budget *v1.Budget, cmd *v1.Spend) (*v1.Budget, error) {
		if budget.Cents < cmd.Cents {
			return nil, c.Reject(entity.FailedPrecondition, "NO_BUDGET", "only %d cents are left", budget.Cents)
		}
		budget.Cents -= cmd.Cents
		return budget, nil
	}, entity.RequestedBy("refund"))
	return k
}
