// Package sagashop defines a saga that can get stuck in every way, for the tests of the command line and the console.
package sagashop

import (
	"time"

	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	orders entity.Name[*v1.Act] = "order"
	stocks entity.Name[*v1.Act] = "stock"
)

// Stock returns a kind that counts its reservations in Code. An Act sets its mood: "closed" rejects releases, and
// "silent" never replies to a reservation.
func Stock(takesReleases bool) entity.Definer {
	k := stocks.Kind()
	entity.Handle(k, func(_ *entity.Context, s, mood *v1.Act) (*v1.Act, error) {
		s.What = mood.GetWhat()
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Act, _ *accountv1.Withdraw) (*v1.Sum, error) {
		s.Code++
		if s.GetWhat() == "silent" {
			return nil, c.ReplyLater(5 * time.Second)
		}
		return &v1.Sum{AmountMinor: 450}, nil
	})
	if takesReleases {
		entity.Handle(k, func(c *entity.Context, s *v1.Act, _ *accountv1.Deposit) (*v1.Sum, error) {
			if s.GetWhat() == "closed" {
				return nil, c.Reject(entity.FailedPrecondition, "CLOSED", "the warehouse takes no returns")
			}
			s.Code--
			return &v1.Sum{}, nil
		})
	}
	return k
}

// Order returns a kind whose command Act reserves the stock ToId, charges at the sink "vendor", waits for a Touch, and
// ships. It replies at once, unless What is "patient". While What is "buggy", the step "pay" panics, and while it is
// "picky", the last step rejects. With "hasty", the deadline is short. A Renew clears What. The arguments
// name the undo of the charge.
func Order(refundName string, formerNames ...string) entity.Definer {
	return OrderWaitingAt("ship", refundName, formerNames...)
}

// OrderWaitingAt is like [Order], with another name for the step that gets the Touch.
func OrderWaitingAt(approvalName, refundName string, formerNames ...string) entity.Definer {
	k := orders.Kind()
	reserve, release := entity.NewCommand[*accountv1.Withdraw, *v1.Sum](stocks), entity.NewCommand[*accountv1.Deposit, *v1.Sum](stocks)
	charges, refunds := entity.NewSink[*v1.Order, *v1.Told](orders, "vendor", ""), entity.NewSink[*v1.Told, *v1.Told](orders, "vendor", "")
	parcels := entity.NewSink[*v1.Address, *v1.Told](orders, "vendor", "")
	charges.ForSagas(k)
	refunds.ForSagas(k)
	parcels.ForSagas(k)

	place := entity.NewCommand[*v1.Act, *v1.Act](orders).Saga(k, 96*time.Hour)
	pay, review := entity.NewStep[*v1.Sum](place, "pay"), entity.NewStep[*v1.Told](place, "review")
	ship, done := entity.NewStep[*v1.Touch](place, approvalName), entity.NewStep[*v1.Told](place, "done")
	refund := entity.NewUndo[*v1.Told](place, refundName, formerNames...)
	place.Start(func(_ *entity.Context, s, cmd *v1.Act) (*entity.Next, error) {
		next := reserve.Request(cmd.GetToId(), &accountv1.Withdraw{AmountMinor: 1}).Undo(release.Request(cmd.GetToId(), &accountv1.Deposit{AmountMinor: 1})).Then(pay)
		s.What = cmd.GetWhat()
		if s.GetWhat() == "hasty" {
			next = next.Deadline(20 * time.Second)
		}
		if s.GetWhat() == "patient" {
			return next, nil
		}
		return place.Reply(s, next), nil
	})
	pay.Handle(func(c *entity.Context, s *v1.Act, price *v1.Sum) (*entity.Next, error) {
		if s.GetWhat() == "buggy" {
			panic("a bug")
		}
		return charges.Request(c.ID(), &v1.Order{AmountMinor: price.GetAmountMinor(), Currency: "EUR"}).Key("charge/" + c.ID()).UndoWith(refund).Then(review), nil
	})
	refund.Handle(func(c *entity.Context, _ *v1.Act, receipt *v1.Told) (entity.AnyRequest, error) {
		return refunds.Request(c.ID(), receipt).Key("refund/" + c.ID()), nil
	})
	review.Handle(func(*entity.Context, *v1.Act, *v1.Told) (*entity.Next, error) {
		return entity.Wait(72*time.Hour, ship), nil
	})
	ship.Handle(func(c *entity.Context, _ *v1.Act, _ *v1.Touch) (*entity.Next, error) {
		return parcels.Request(c.ID(), &v1.Address{Street: "1 Main Street"}).Key("ship/" + c.ID()).Irreversible().Then(done), nil
	})
	done.Handle(func(c *entity.Context, s *v1.Act, _ *v1.Told) (*entity.Next, error) {
		if s.GetWhat() == "picky" {
			return nil, c.Reject(entity.FailedPrecondition, "PICKY", "the parcel has no tracking number")
		}
		return place.Finish(s), nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Act, approval *v1.Touch) (*v1.Act, error) {
		ship.Signal(c, "", approval)
		return s, nil
	})
	entity.Handle(k, func(_ *entity.Context, s *v1.Act, _ *v1.Renew) (*v1.Act, error) {
		s.What = ""
		return s, nil
	})
	return k
}

// Kinds returns the usual version of both kinds.
func Kinds() []entity.Definer { return []entity.Definer{Order("refund"), Stock(true)} }
