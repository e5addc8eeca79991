// Command piggybank is the writ binary with one more kind, which makes it the
// smallest complete program on Writ. It has all subcommands of writ.
//
//	go run ./examples/piggybank dev --dir data/piggy
//	go run ./examples/piggybank submit --kind piggybank --id pig --key 1 \
//		--command Deposit --data '{"amount_minor": 5, "currency": "EUR"}'
package main

import (
	"time"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/cmd/node/cli"
	accountv1 "writ/proto/writ/account/v1"
)

// PiggyBanks is the name of the kind.
const PiggyBanks entity.Name[*accountv1.Balance] = "piggybank"

// Deposit adds money, and replies with the balance.
var Deposit = entity.NewCommand[*accountv1.Deposit, *accountv1.Balance](PiggyBanks)

func main() { cli.Main(append(account.Kinds(), PiggyBank())...) }

// PiggyBank defines a kind that accepts deposits, and reports each one to the entity statement/all.
func PiggyBank() entity.Definer {
	k := PiggyBanks.Kind()
	Deposit.Handle(k, func(c *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		if cmd.GetAmountMinor() <= 0 {
			return nil, c.Reject(entity.OutOfRange, "NOTHING_IN_IT", "%d is no deposit", cmd.GetAmountMinor())
		}
		s.AmountMinor += cmd.GetAmountMinor()
		s.Currency = cmd.GetCurrency()
		account.Posted.Emit(c, "all", &accountv1.Posted{
			AmountMinor: cmd.GetAmountMinor(), Currency: cmd.GetCurrency(), Day: c.Time().UTC().Format(time.DateOnly),
		})
		return s, nil
	})
	return k
}
