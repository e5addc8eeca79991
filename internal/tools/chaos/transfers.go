package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	accountv1 "writ/proto/writ/account/v1"
)

const (
	accounts          = 100
	transfersPerRound = 800
	// opening is so large that no transfer is rejected. The balances thus do not depend on the order.
	opening = 1_000_000
)

// transfers returns the built-in load as a file of commands, and the balances that must result. It returns the same
// at every call.
func transfers(rounds int) (lines []byte, balances map[string]int64) {
	const line = `{"kind": "account", "id": %q, "key": "%d", "command": {"@type": "writ.account.v1.%s", %s"amount_minor": %d, "currency": "EUR"}}` + "\n"
	random, balances := rand.New(rand.NewPCG(1, 1)), map[string]int64{}
	for i := range rounds * transfersPerRound {
		// Payees pay nobody, because a file's command waits for the events that earlier ones have sent to its entity.
		from, to, amount := fmt.Sprint("payer-", random.IntN(accounts)), fmt.Sprint("payee-", random.IntN(accounts)), 1+random.Int64N(100)
		if balances[from] == 0 {
			lines, balances[from] = fmt.Appendf(lines, line, from, i, "Deposit", "", opening), opening
		}
		lines = fmt.Appendf(lines, line, from, i, "Transfer", fmt.Sprintf(`"to": %q, `, to), amount)
		balances[from] -= amount
		balances[to] += amount
	}
	return lines, balances
}

// checkTransfers checks that each account holds exactly what the built-in load must have left in it.
func checkTransfers(ctx context.Context, cluster *adminclient.Cluster, rounds int) error {
	cl, err := client.New(client.Config{Addresses: cluster.Addresses})
	if err != nil {
		return err
	}
	defer func() { _ = cl.Close() }()
	_, balances := transfers(rounds)
	for id, want := range balances {
		got, _, err := client.Get(ctx, cl, entity.Name[*accountv1.Balance]("account"), id)
		if err != nil {
			return fmt.Errorf("read account/%s: %w", id, err)
		}
		if got.GetAmountMinor() != want || got.GetPendingTransfers() != 0 {
			return fmt.Errorf("account/%s holds %d and has %d transfers pending, but it should hold %d", id, got.GetAmountMinor(), got.GetPendingTransfers(), want)
		}
	}
	return nil
}
