// Command workerbench is the program that "make bench STAGES=peers-workers" measures. It has the account of "writ bench"
// compiled in, or leaves it to a worker, so that the two can be compared:
//
//	workerbench compiled|remote small|large SUBCOMMAND…   is the writ binary, with or without the account
//	workerbench worker small|large                        is a worker with the account
//
// A large account has a state of about 4 kB. account.py and account.mjs are the small one in Python and for
// Node.js.
package main

import (
	"log"
	"os"
	"slices"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	accountv1 "writ/proto/writ/account/v1"
	conformancev1 "writ/test/proto/writ/conformance/v1"
)

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: workerbench compiled|remote|worker small|large [SUBCOMMAND…]")
	}
	role, kind := os.Args[1], entity.Definer(account.Account())
	if os.Args[2] == "large" {
		kind = largeAccount()
	}
	os.Args = slices.Delete(os.Args, 1, 3)
	switch role {
	case "worker":
		worker.Main(worker.App{
			Name: "writ.account.v1", Kinds: []entity.Definer{kind}, EmitsTo: []string{account.StatementKind}, Messages: []proto.Message{&accountv1.Posted{}},
		})
	case "compiled":
		cli.Main(kind, account.Statement())
	default:
		cli.Main(account.Statement())
	}
}

// largeAccount keeps 200 notes of 18 bytes beside its balance.
func largeAccount() entity.Definer {
	k := entity.NewKind[*conformancev1.Box](account.AccountKind)
	entity.Handle(k, func(c *entity.Context, b *conformancev1.Box, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		if b.Total += cmd.GetAmountMinor(); len(b.GetNotes()) == 0 {
			b.Notes = slices.Repeat([]string{"a note of 18 bytes"}, 200)
		}
		account.Posted.Emit(c, account.StatementID, &accountv1.Posted{
			AmountMinor: cmd.GetAmountMinor(), Currency: cmd.GetCurrency(), Day: c.Time().Format("2006-01-02"), Reference: cmd.GetReference(),
		})
		return &accountv1.Balance{AmountMinor: b.GetTotal(), Currency: cmd.GetCurrency()}, nil
	})
	return k
}
