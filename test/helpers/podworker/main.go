// Command podworker is the worker that test/ship runs in a pod. Its kind "order" adds up deposits.
package main

import (
	"writ/actors/entity"
	"writ/actors/worker"
	accountv1 "writ/proto/writ/account/v1"
)

func main() {
	orders := entity.NewKind[*accountv1.Balance]("order")
	entity.Handle(orders, func(_ *entity.Context, s *accountv1.Balance, d *accountv1.Deposit) (*accountv1.Balance, error) {
		s.AmountMinor += d.GetAmountMinor()
		return s, nil
	})
	worker.Main(worker.App{Name: "shop", Kinds: []entity.Definer{orders}})
}
