package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
)

const (
	transferAccounts = 20_000
	transferRounds   = 4
)

// transfers checks that the lanes between entities that live forever leave nothing behind, and that removing
// them costs little. It runs each round first on this version and then on the last release.
func transfers(ctx context.Context, o options) ([]result, error) {
	o.writ, o.memoryMB = o.wallet, 0
	release := o
	release.writ, release.port = o.wallet+"-release", o.port+nodePorts
	return withNode(ctx, o, func(n *node) ([]result, error) {
		return withNode(ctx, release, func(old *node) ([]result, error) {
			var stored, rates [2][]float64
			for round := range uint64(transferRounds) {
				for i, n := range []*node{n, old} {
					rate, bytes, err := n.transferRound(ctx, round)
					if err != nil {
						return nil, fmt.Errorf("round %d on %s: %w", round+1, n.writ, err)
					}
					rates[i], stored[i] = append(rates[i], rate), append(stored[i], bytes)
				}
			}
			var results []result
			var seconds [2]float64 // per transfer
			for round := range transferRounds {
				results = append(results,
					result{name: fmt.Sprintf("stored after round %d, kB", round+1), value: stored[0][round] / 1e3},
					result{name: fmt.Sprintf("transfers per second in round %d", round+1), value: rates[0][round]},
					result{name: "the same on the last release", value: rates[1][round]})
				seconds[0], seconds[1] = seconds[0]+1/rates[0][round], seconds[1]+1/rates[1][round]
			}
			return append(results,
				result{"stored after round 4 ÷ after round 1", stored[0][3] / stored[0][0], "≤", 1.1, false},
				result{name: "the same on the last release", value: stored[1][3] / stored[1][0]},
				result{"throughput ÷ that of the last release", seconds[1] / seconds[0], "≥", 0.9, true}), nil
		})
	})
}

// transferRound returns the transfers per second of one round, and the content once the node is idle again.
// The first round starts the node and funds the accounts.
func (n *node) transferRound(ctx context.Context, round uint64) (rate, stored float64, err error) {
	if round == 0 {
		n.flags = shortWindow()
		if _, err := n.start(ctx); err != nil {
			return 0, 0, err
		}
		if err := n.submitAll(ctx, account.AccountKind, min(transferAccounts, n.transfers+1), func(i int) (string, proto.Message) {
			return fmt.Sprint(i), &accountv1.Deposit{AmountMinor: 1 << 30, Currency: "EUR"}
		}); err != nil {
			return 0, 0, err
		}
	}
	began, accounts := time.Now(), min(transferAccounts, n.transfers+1)
	if err := n.submitAll(ctx, account.AccountKind, n.transfers, func(i int) (string, proto.Message) {
		random := rand.New(rand.NewPCG(round, uint64(i)))
		from := random.IntN(accounts)
		to := (from + 1 + random.IntN(accounts-1)) % accounts
		return fmt.Sprint(from), &accountv1.Transfer{To: fmt.Sprint(to), AmountMinor: 1, Currency: "EUR"}
	}); err != nil {
		return 0, 0, err
	}
	rate = float64(n.transfers) / time.Since(began).Seconds()
	if _, err := n.settled(ctx); err != nil {
		return 0, 0, err
	}
	m, err := n.flushed(ctx)
	return rate, m["writ_shard_file_live_bytes"], err
}

// submitAll sends a number of commands from 64 clients.
func (n *node) submitAll(ctx context.Context, kind string, commands int, command func(i int) (id string, _ proto.Message)) error {
	cl, err := n.client()
	if err != nil {
		return err
	}
	const clients = 64
	work, workCtx := errgroup.WithContext(ctx)
	for first := range clients {
		work.Go(func() (err error) {
			for i := first; i < commands && err == nil; i += clients {
				id, message := command(i)
				_, err = cl.Submit(workCtx, kind, id, client.NewKey(), message, client.SubmitOptions{})
			}
			return err
		})
	}
	return errors.Join(work.Wait(), cl.Close())
}
