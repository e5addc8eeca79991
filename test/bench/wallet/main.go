// Command wallet is a node with the smallest kind that "writ bench" can drive: a deposit emits no event, and
// a transfer emits one. The benchmarks of clusters use it to measure the cost of a single event.
//
// It uses only the public API, so that it can also be built with the last release.
package main

import (
	"writ/actors/entity"
	"writ/cmd/node/cli"
	accountv1 "writ/proto/writ/account/v1"
)

func main() {
	k := entity.NewKind[*accountv1.Balance]("account")
	entity.Handle(k, func(_ *entity.Context, b *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		b.AmountMinor += cmd.GetAmountMinor()
		return b, nil
	})
	entity.Handle(k, func(c *entity.Context, b *accountv1.Balance, cmd *accountv1.Transfer) (*accountv1.Balance, error) {
		b.AmountMinor -= cmd.GetAmountMinor()
		c.Emit(entity.To("account", cmd.GetTo()), &accountv1.CreditOffered{AmountMinor: cmd.GetAmountMinor()})
		return b, nil
	})
	entity.On(k, func(_ *entity.Context, b *accountv1.Balance, credit *accountv1.CreditOffered) error {
		b.AmountMinor += credit.GetAmountMinor()
		return nil
	})
	cli.Main(k)
}
