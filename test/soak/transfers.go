package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/client"
	"writ/actors/entity"
)

const wallets = 20_000

// walletKind returns a kind whose command n moves one unit to wallet n.
func walletKind() entity.Definer {
	wallet := entity.NewKind[*count]("wallet")
	entity.Handle(wallet, func(c *entity.Context, balance, to *count) (*count, error) {
		balance.Value--
		c.Emit(entity.To("wallet", fmt.Sprint(to.GetValue())), &count{Value: 1})
		return balance, nil
	})
	entity.On(wallet, func(_ *entity.Context, balance, amount *count) error {
		balance.Value += amount.GetValue()
		return nil
	})
	return wallet
}

// transfers checks that the lanes between entities that live forever leave nothing behind.
func transfers(ctx context.Context, o options) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = 0
	return withNode(ctx, o, func(n *node) ([]result, error) {
		n.env = []string{churnNodeEnv + "=1"}
		n.flags = []string{"--window", churnWindow.String(), "--retry-horizon", (churnWindow / 2).String()}
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		var stored, rates []result
		for round := range uint64(4) {
			began := time.Now()
			if err := n.transferRound(ctx, round); err != nil {
				return nil, err
			}
			rate := float64(n.transfers) / time.Since(began).Seconds()
			m, err := n.settled(ctx, n.transfers)
			if err != nil {
				return nil, err
			}
			stored = append(stored, result{name: fmt.Sprintf("stored after round %d, kB", round+1), value: m["writ_shard_file_live_bytes"] / 1e3})
			rates = append(rates, result{name: fmt.Sprintf("transfers per second in round %d", round+1), value: rate})
		}
		stored = append(stored, result{"stored after round 4 ÷ after round 1", stored[3].value / stored[0].value, "≤", 1.1, false})
		return append(stored, rates...), nil
	})
}

func (n *node) transferRound(ctx context.Context, round uint64) error {
	cl, err := n.client()
	if err != nil {
		return err
	}
	const clients = 64
	work, workCtx := errgroup.WithContext(ctx)
	for first := range clients {
		work.Go(func() (err error) {
			random := rand.New(rand.NewPCG(round, uint64(first)))
			for i := first; i < n.transfers && err == nil; i += clients {
				from, to := fmt.Sprint(random.IntN(wallets)), &count{Value: random.Int64N(wallets)}
				_, err = cl.Submit(workCtx, "wallet", from, client.NewKey(), to, client.SubmitOptions{})
			}
			return err
		})
	}
	return errors.Join(work.Wait(), cl.Close())
}
