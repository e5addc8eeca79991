// Command agednode is the node with which old data is measured. Its kind "sale" is an order that is only stored,
// changed and read, with an index by customer. It also runs the order saga of examples/sagas, and the example accounts.
//
// It uses only the public API, so that it can also be built with the last release.
package main

import (
	"slices"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/examples/sagas/order"
	ordersv1 "writ/examples/sagas/proto/orders/v1"
	testingv1 "writ/proto/writ/testing/v1"
)

func main() {
	// The example's sinks call a worker. These declare no connector, so that the benchmark can choose http.
	order.Charges = entity.NewSink[*ordersv1.Charge, *ordersv1.Receipt](order.Orders, "payments", "")
	order.Shipments = entity.NewSink[*ordersv1.Ship, *ordersv1.Receipt](order.Orders, "carrier", "")
	cli.Main(slices.Concat(order.Kinds(), account.Kinds(), []entity.Definer{sales()})...)
}

// sales defines the stored orders. A command with an address creates one, and every command counts its amount up.
func sales() entity.Definer {
	k := entity.NewKind[*testingv1.Order]("sale")
	entity.Handle(k, func(_ *entity.Context, s, cmd *testingv1.Order) (*testingv1.Sum, error) {
		if cmd.GetTo() != nil {
			s.To = cmd.GetTo()
			s.Notes = cmd.GetNotes()
		}
		s.AmountMinor++
		return &testingv1.Sum{AmountMinor: s.GetAmountMinor()}, nil
	})
	entity.Index(k, "customer", func(s *testingv1.Order) string { return s.GetTo().GetStreet() })
	return k
}
