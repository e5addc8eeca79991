package main

import (
	"crypto/sha256"
	"strings"
	"time"

	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/bench/load/plan"
)

// tillKind returns the kind that test/bench/load calls. Each deposit emits one event to the ledger. An id that begins
// with a plan.Plan.Handler makes the handler slow.
func tillKind() entity.Definer {
	k, hashTime := entity.NewKind[*accountv1.Balance](plan.Kind), time.Hour
	for range 20 {
		began := time.Now()
		hashBlocks(1)
		hashTime = min(hashTime, time.Since(began))
	}
	entity.Handle(k, func(c *entity.Context, b *accountv1.Balance, d *accountv1.Deposit) (*accountv1.Balance, error) {
		if parts := strings.Split(c.ID(), "_"); len(parts) == 3 {
			switch cost, err := time.ParseDuration(parts[1]); {
			case err != nil:
				return nil, err
			case parts[0] == "sleep":
				<-time.After(cost)
			default:
				hashBlocks(int(cost / hashTime))
			}
		}
		b.AmountMinor += d.GetAmountMinor()
		c.Emit(entity.To("ledger", "all"), &count{Value: d.GetAmountMinor()})
		return b, nil
	})
	entity.On(k, func(_ *entity.Context, b *accountv1.Balance, _ *blob) error { b.AmountMinor++; return nil })
	return k
}

// hashBlocks uses CPU time in proportion to n.
func hashBlocks(n int) {
	var block [4096]byte
	for range n {
		block[0] = sha256.Sum256(block[:])[0]
	}
}
