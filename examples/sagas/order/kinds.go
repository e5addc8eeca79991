// Package order is a saga that reserves stock, charges a card and ships. If it cannot ship, Writ undoes the rest.
package order

import (
	"time"

	"writ/actors/entity"
	v1 "writ/examples/sagas/proto/orders/v1"
)

// The kinds.
const (
	Orders entity.Name[*v1.Order] = "order"
	Stock  entity.Name[*v1.Stock] = "stock"
)

// The commands.
var (
	Place   = entity.NewCommand[*v1.Place, *v1.Order](Orders)
	Cancel  = entity.NewCommand[*v1.Cancel, *v1.Order](Orders)
	Restock = entity.NewCommand[*v1.Stock, *v1.Stock](Stock)
	Reserve = entity.NewCommand[*v1.Reserve, *v1.Reserved](Stock)
	Release = entity.NewCommand[*v1.Release, *v1.Stock](Stock)
)

// [START parts]

// The sinks. The kind's definition attaches each, as in Charges.ForSagas(k).
var (
	Charges   = entity.NewSink[*v1.Charge, *v1.Receipt](Orders, "payments", `{"worker": {"key_window": "24h"}}`)
	Refunds   = entity.NewSink[*v1.Refund, *v1.Receipt](Orders, "payments", "")
	Shipments = entity.NewSink[*v1.Ship, *v1.Receipt](Orders, "carrier", `{"worker": {"key_window": "24h"}}`)
)

// [END parts]

// Kinds defines orders and the stock.
func Kinds() []entity.Definer { return []entity.Definer{orders(), stock()} }

func orders() entity.Definer {
	k := Orders.Kind()
	entity.IndexField(k, "status", "status")
	Charges.ForSagas(k)
	Refunds.ForSagas(k)
	Shipments.ForSagas(k)

	// [START flow]
	place := Place.Saga(k, 15*time.Minute)
	pay := entity.NewStep[*v1.Reserved](place, "pay")
	refund := entity.NewUndo[*v1.Receipt](place, "refund")
	ship := entity.NewStep[*v1.Receipt](place, "ship")
	done := entity.NewStep[*v1.Receipt](place, "done")

	place.Start(func(c *entity.Context, order *v1.Order, cmd *v1.Place) (*entity.Next, error) {
		if cmd.Sku == "" || cmd.Quantity < 1 {
			return nil, c.Invalid("quantity", "an order needs at least one item of a sku")
		}
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "PLACED", "this order has been placed")
		}
		order.Status = "open"
		undo := Release.Request(cmd.Sku, &v1.Release{Quantity: cmd.Quantity})
		return Reserve.Request(cmd.Sku, &v1.Reserve{Quantity: cmd.Quantity}).Undo(undo).Then(pay), nil
	})
	pay.Handle(func(c *entity.Context, _ *v1.Order, reserved *v1.Reserved) (*entity.Next, error) {
		charge := &v1.Charge{Cents: reserved.Total, Card: place.Command(c).Card}
		return Charges.Request(c.ID(), charge).UndoWith(refund).Then(ship), nil
	})
	refund.Handle(func(c *entity.Context, _ *v1.Order, charge *v1.Receipt) (entity.AnyRequest, error) {
		return Refunds.Request(c.ID(), &v1.Refund{Charge: charge.Id}), nil
	})
	ship.Handle(func(c *entity.Context, _ *v1.Order, _ *v1.Receipt) (*entity.Next, error) {
		return Shipments.Request(c.ID(), &v1.Ship{Address: place.Command(c).Address}).Irreversible().Then(done), nil
	})
	done.Handle(func(_ *entity.Context, order *v1.Order, parcel *v1.Receipt) (*entity.Next, error) {
		order.Status, order.Tracking = "shipped", parcel.Id
		return place.Finish(order), nil
	})
	place.OnUndone(func(_ *entity.Context, order *v1.Order, why *entity.Rejection) error {
		order.Status, order.Failure = "failed", why.Reason
		return nil
	})
	// [END flow]

	// [START cancel]
	Cancel.Handle(k, func(c *entity.Context, order *v1.Order, _ *v1.Cancel) (*v1.Order, error) {
		place.Cancel(c, "")
		return order, nil
	})
	// [END cancel]
	return k
}

func stock() entity.Definer {
	k := Stock.Kind()
	Restock.Handle(k, func(_ *entity.Context, s, cmd *v1.Stock) (*v1.Stock, error) {
		s.Count, s.Price = s.Count+cmd.Count, cmd.Price
		return s, nil
	})
	// [START parts]
	Reserve.Handle(k, func(c *entity.Context, s *v1.Stock, cmd *v1.Reserve) (*v1.Reserved, error) {
		if s.Count < cmd.Quantity {
			return nil, c.Reject(entity.FailedPrecondition, "SOLD_OUT", "only %d are left", s.Count)
		}
		s.Count -= cmd.Quantity
		return &v1.Reserved{Total: s.Price * cmd.Quantity}, nil
	}, entity.RequestedBy("order"))
	// [END parts]
	Release.Handle(k, func(_ *entity.Context, s *v1.Stock, cmd *v1.Release) (*v1.Stock, error) {
		s.Count += cmd.Quantity
		return s, nil
	}, entity.RequestedBy("order"))
	return k
}
