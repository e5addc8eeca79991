package guides

import (
	"time"

	"writ/actors/entity"
	v1 "writ/examples/guides/proto/store/v1"
)

// Orders expire unless they are paid in time.
const Orders entity.Name[*v1.Order] = "order"

// The commands of an order.
var (
	Place  = entity.NewCommand[*v1.Place, *v1.Order](Orders)
	Cancel = entity.NewCommand[*v1.Cancel, *v1.Order](Orders)
	Expire = entity.NewCommand[*v1.Expire, *v1.Order](Orders)
	Pay    = entity.NewCommand[*v1.Pay, *v1.Order](Orders)
)

// [START sink]

// Payments is a sink whose requests go to a function in the worker.
var Payments = entity.NewSink[*v1.Payment, *v1.Receipt](Orders, "payments", `{"worker": {"key_window": "24h"}}`)

// [END sink]

func orders() entity.Definer {
	// [START timer]
	k := Orders.Kind()

	Place.Handle(k, func(c *entity.Context, s *v1.Order, cmd *v1.Place) (*v1.Order, error) {
		if c.Exists() {
			return nil, c.Reject(entity.AlreadyExists, "ORDER_EXISTS", "the order was placed before")
		}
		s.Status, s.AmountMinor = "open", cmd.AmountMinor
		c.SetTimer("expiry", entity.Timer{After: 15 * time.Minute, Command: &v1.Expire{}})
		return s, nil
	})

	Cancel.Handle(k, func(c *entity.Context, s *v1.Order, _ *v1.Cancel) (*v1.Order, error) {
		if s.Status != "open" {
			return nil, c.Reject(entity.FailedPrecondition, "NOT_OPEN", "the order is not open")
		}
		s.Status = "cancelled"
		c.CancelTimer("expiry")
		return s, nil
	})

	Expire.Handle(k, func(_ *entity.Context, s *v1.Order, _ *v1.Expire) (*v1.Order, error) {
		s.Status = "expired"
		return s, nil
	}, entity.Private())
	// [END timer]

	// [START index]
	entity.IndexField(k, "by_status", "status")
	// [END index]

	// [START pay]
	Pay.Handle(k, func(c *entity.Context, s *v1.Order, cmd *v1.Pay) (*v1.Order, error) {
		if s.Status != "open" {
			return nil, c.Reject(entity.FailedPrecondition, "NOT_OPEN", "the order is not open")
		}
		s.Status = "charging"
		c.CancelTimer("expiry")
		payment := &v1.Payment{Card: cmd.Card, AmountMinor: s.AmountMinor}
		Payments.EmitWith(c, c.ID(), payment, entity.EmitOptions{Key: "charge/" + c.ID(), Deadline: c.Time().Add(time.Hour)})
		return s, c.ReplyLater(20 * time.Second) // s is the reply if the answer takes longer
	})

	Payments.OnAnswer(k, func(c *entity.Context, s *v1.Order, answer entity.Answer[*v1.Payment, *v1.Receipt]) error {
		if answer.Declined == nil {
			s.Status, s.Receipt = "paid", answer.Reply.GetId()
		} else {
			s.Status = "declined"
		}
		Pay.Pending(c).Reply(s) // does nothing if the reply is no longer pending
		return nil
	})
	// [END pay]
	return k
}
