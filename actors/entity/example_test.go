package entity_test

import (
	"fmt"
	"time"

	"writ/actors/account"
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
)

const PiggyBanks entity.Name[*accountv1.Balance] = "piggybank"

var (
	Save = entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](PiggyBanks)
	Gift = entity.NewEvent[*accountv1.CreditOffered](PiggyBanks)
)

// PiggyBank defines a kind: its state is a Balance, it takes deposits, and it
// tells a statement about each.
func PiggyBank() entity.Definer {
	k := PiggyBanks.Kind()

	Save.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		if cmd.GetAmountMinor() <= 0 {
			return nil, c.Reject(entity.OutOfRange, "NOTHING_IN_IT", "%d is no deposit", cmd.GetAmountMinor())
		}
		s.AmountMinor += cmd.GetAmountMinor()
		account.Posted.Emit(c, "all", &accountv1.Posted{AmountMinor: cmd.GetAmountMinor()})
		return s, nil
	})
	Gift.On(k, func(_ *entity.Context, s *accountv1.Balance, gift *accountv1.CreditOffered) error {
		s.AmountMinor += gift.GetAmountMinor()
		return nil
	})
	return k
}

// A node checks its kinds once, at start. To run their handlers in a test, use package entitytest.
func Example() {
	printKinds(PiggyBank())
	// Output: piggybank [writ.account.v1.Deposit]
}

// printKinds checks kinds as a node does when it starts, and prints their commands.
func printKinds(kinds ...entity.Definer) {
	registry, err := entity.NewRegistry(kinds...)
	if err != nil {
		fmt.Println(err)
		return
	}
	for kind := range registry.All() {
		fmt.Println(kind.Name(), kind.Commands())
	}
}

func ExampleNewCommand() {
	const jars entity.Name[*accountv1.Balance] = "jar"
	withdraw := entity.NewCommand[*accountv1.Withdraw, *accountv1.Balance](jars)

	k := jars.Kind()
	withdraw.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Withdraw) (*accountv1.Balance, error) {
		if cmd.GetAmountMinor() > s.GetAmountMinor() {
			return nil, c.Reject(entity.FailedPrecondition, "OVERDRAFT", "the jar has only %d", s.GetAmountMinor())
		}
		s.AmountMinor -= cmd.GetAmountMinor()
		return s, nil
	})
	printKinds(k)
	// Output: jar [writ.account.v1.Withdraw]
}

// A piggy bank is emptied 30 days after its latest deposit, because each deposit replaces the timer.
func ExampleContext_SetTimer() {
	empty := entity.NewCommand[*accountv1.Withdraw, *accountv1.Balance](PiggyBanks)

	k := PiggyBanks.Kind()
	Save.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		s.AmountMinor += cmd.GetAmountMinor()
		c.SetTimer("empty", entity.Timer{After: 30 * 24 * time.Hour, Command: &accountv1.Withdraw{}})
		return s, nil
	})
	empty.Handle(k, func(_ *entity.Context, s *accountv1.Balance, _ *accountv1.Withdraw) (*accountv1.Balance, error) {
		s.AmountMinor = 0
		return s, nil
	}, entity.Private())
	printKinds(k)
	// Output: piggybank [writ.account.v1.Deposit writ.account.v1.Withdraw]
}

// A deposit counts once an external bank has accepted it. An operator supplies the bank's URL.
func ExampleNewSink() {
	bank := entity.NewSink[*accountv1.Deposit, *accountv1.Posted](PiggyBanks, "bank", `{"http": {"key_window": "24h"}}`)

	k := PiggyBanks.Kind()
	Save.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		bank.Emit(c, c.ID(), cmd)
		return s, nil
	})
	bank.OnAnswer(k, func(_ *entity.Context, s *accountv1.Balance, a entity.Answer[*accountv1.Deposit, *accountv1.Posted]) error {
		if a.Declined == nil {
			s.AmountMinor += a.Request.GetAmountMinor()
		}
		return nil
	})
	printKinds(k)
	// Output: piggybank [writ.account.v1.Deposit]
}

// The caller of a deposit waits for the bank's answer. After 20 seconds, it gets an unknown outcome instead.
func ExampleContext_ReplyLater() {
	bank := entity.NewSink[*accountv1.Deposit, *accountv1.Posted](PiggyBanks, "bank", `{"http": {"key_window": "24h"}}`)

	k := PiggyBanks.Kind()
	Save.Handle(k, func(c *entity.Context, _ *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		bank.Emit(c, c.ID(), cmd)
		return nil, c.ReplyLater(20 * time.Second)
	})
	bank.OnAnswer(k, func(c *entity.Context, s *accountv1.Balance, a entity.Answer[*accountv1.Deposit, *accountv1.Posted]) error {
		if a.Declined != nil {
			Save.Pending(c).Reject(entity.FailedPrecondition, "DECLINED", "the bank has declined the deposit")
			return nil
		}
		s.AmountMinor += a.Request.GetAmountMinor()
		Save.Pending(c).Reply(s)
		return nil
	})
	printKinds(k)
	// Output: piggybank [writ.account.v1.Deposit]
}
