package main

import (
	"fmt"
	"time"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	declaredKind    entity.Name[*v1.Order] = "declared"
	handWrittenKind entity.Name[*v1.Order] = "handwritten"
	waitingKind     entity.Name[*v1.Order] = "waiting"
	chainKind       entity.Name[*v1.Order] = "chain"
	plainKind       entity.Name[*v1.Order] = "plain"
	stockKind       entity.Name[*v1.Sum]   = "stock"

	deadline = 15 * time.Minute
)

// kinds returns the kinds that are measured. They all take an order, whose field Currency names its stock.
func kinds() []entity.Definer {
	return []entity.Definer{stock(), declared(), handWritten(), waiting(), chain(), join(4), join(48), plain()}
}

func stock() entity.Definer {
	k := stockKind.Kind()
	entity.Handle(k, func(_ *entity.Context, s, cmd *v1.Sum) (*v1.Sum, error) {
		s.AmountMinor += cmd.GetAmountMinor()
		return cmd, nil
	})
	entity.On(k, func(c *entity.Context, s, event *v1.Sum) error {
		s.AmountMinor += event.GetAmountMinor()
		c.Emit(handWrittenKind.To(c.Source().ID), event)
		return nil
	})
	entity.On(k, func(_ *entity.Context, s *v1.Sum, _ *v1.Touch) error {
		s.AmountMinor++
		return nil
	})
	return k
}

func reservation(order *v1.Order) entity.Request[*v1.Sum] {
	reserve := entity.NewCommand[*v1.Sum, *v1.Sum](stockKind)
	return reserve.Request(order.GetCurrency(), &v1.Sum{AmountMinor: 1}).Undo(reserve.Request(order.GetCurrency(), &v1.Sum{AmountMinor: -1}))
}

// declared reserves stock, charges and ships.
func declared() entity.Definer {
	k := declaredKind.Kind()
	charges, parcels := entity.NewSink[*v1.Sum, *v1.Told](declaredKind, "payments", ""), entity.NewSink[*v1.Address, *v1.Told](declaredKind, "carrier", "")
	charges.ForSagas(k)
	parcels.ForSagas(k)
	place := entity.NewCommand[*v1.Order, *v1.Order](declaredKind).Saga(k, deadline)
	pay, ship := entity.NewStep[*v1.Sum](place, "pay"), entity.NewStep[*v1.Told](place, "ship")
	done, refund := entity.NewStep[*v1.Told](place, "done"), entity.NewUndo[*v1.Told](place, "refund")
	place.Start(func(_ *entity.Context, s, cmd *v1.Order) (*entity.Next, error) {
		s.Currency, s.To = cmd.GetCurrency(), cmd.GetTo()
		return reservation(cmd).Then(pay), nil
	})
	pay.Handle(func(c *entity.Context, s *v1.Order, total *v1.Sum) (*entity.Next, error) {
		s.AmountMinor = total.GetAmountMinor()
		return charges.Request(c.ID(), total).UndoWith(refund).Then(ship), nil
	})
	refund.Handle(func(c *entity.Context, s *v1.Order, _ *v1.Told) (entity.AnyRequest, error) {
		return charges.Request(c.ID(), &v1.Sum{AmountMinor: -s.GetAmountMinor()}), nil
	})
	ship.Handle(func(c *entity.Context, s *v1.Order, charge *v1.Told) (*entity.Next, error) {
		s.Notes = append(s.Notes, charge.GetText())
		return parcels.Request(c.ID(), s.GetTo()).Irreversible().Then(done), nil
	})
	done.Handle(func(_ *entity.Context, s *v1.Order, parcel *v1.Told) (*entity.Next, error) {
		s.Notes = append(s.Notes, parcel.GetText())
		return place.Finish(s), nil
	})
	return k
}

// handWritten is the same order without a saga. It has only the path on which nothing fails, which is all that is measured.
func handWritten() entity.Definer {
	k, place := handWrittenKind.Kind(), entity.NewCommand[*v1.Order, *v1.Order](handWrittenKind)
	charges, parcels := entity.NewSink[*v1.Sum, *v1.Told](handWrittenKind, "payments", ""), entity.NewSink[*v1.Address, *v1.Told](handWrittenKind, "carrier", "")
	place.Handle(k, func(c *entity.Context, s, cmd *v1.Order) (*v1.Order, error) {
		s.Currency, s.To = cmd.GetCurrency(), cmd.GetTo()
		c.Emit(stockKind.To(cmd.GetCurrency()), &v1.Sum{AmountMinor: 1})
		return nil, c.ReplyLater(deadline)
	})
	entity.On(k, func(c *entity.Context, s *v1.Order, total *v1.Sum) error {
		s.AmountMinor = total.GetAmountMinor()
		charges.Emit(c, c.ID(), total)
		return nil
	})
	charges.OnAnswer(k, func(c *entity.Context, s *v1.Order, a entity.Answer[*v1.Sum, *v1.Told]) error {
		s.Notes = append(s.Notes, a.Reply.GetText())
		parcels.Emit(c, c.ID(), s.GetTo())
		return nil
	})
	parcels.OnAnswer(k, func(c *entity.Context, s *v1.Order, a entity.Answer[*v1.Address, *v1.Told]) error {
		s.Notes = append(s.Notes, a.Reply.GetText())
		place.Pending(c).Reply(s)
		return nil
	})
	return k
}

// waiting reserves stock, replies, and waits for three days, until the command Touch lets it finish.
func waiting() entity.Definer {
	k := waitingKind.Kind(entity.Window(waitingWindow))
	saga := entity.NewCommand[*v1.Order, *v1.Order](waitingKind).Saga(k, 0)
	reserved, approved := entity.NewStep[*v1.Sum](saga, "reserved"), entity.NewStep[*v1.Touch](saga, "approved")
	saga.Start(func(_ *entity.Context, _, cmd *v1.Order) (*entity.Next, error) {
		return reservation(cmd).Then(reserved), nil
	})
	reserved.Handle(func(_ *entity.Context, s *v1.Order, _ *v1.Sum) (*entity.Next, error) {
		return saga.Reply(s, entity.Wait(72*time.Hour, approved)), nil
	})
	approved.Handle(func(_ *entity.Context, s *v1.Order, _ *v1.Touch) (*entity.Next, error) { return saga.Finish(s), nil })
	entity.Handle(k, func(c *entity.Context, _ *v1.Order, cmd *v1.Touch) (*v1.Touch, error) {
		approved.Signal(c, "", cmd)
		return cmd, nil
	})
	return k
}

// chain makes four requests, one after the other.
func chain() entity.Definer {
	k := chainKind.Kind()
	saga := entity.NewCommand[*v1.Order, *v1.Order](chainKind).Saga(k, deadline)
	next := entity.NewStep[*v1.Sum](saga, "next")
	saga.Start(func(_ *entity.Context, s, cmd *v1.Order) (*entity.Next, error) {
		s.Currency = cmd.GetCurrency()
		return reservation(cmd).Then(next), nil
	})
	next.Handle(func(_ *entity.Context, s *v1.Order, _ *v1.Sum) (*entity.Next, error) {
		s.AmountMinor++
		if s.GetAmountMinor() == 4 {
			return saga.Finish(s), nil
		}
		return reservation(&v1.Order{Currency: fmt.Sprint(s.GetCurrency(), "-", s.GetAmountMinor())}).Then(next), nil
	})
	return k
}

// join makes several requests at once. Its kind is named after their number, such as join4.
func join(width int) entity.Definer {
	name := entity.Name[*v1.Order](fmt.Sprint("join", width))
	k := name.Kind()
	saga := entity.NewCommand[*v1.Order, *v1.Order](name).Saga(k, deadline)
	reserved := entity.NewJoin[*v1.Sum](saga, "reserved")
	saga.Start(func(_ *entity.Context, _, cmd *v1.Order) (*entity.Next, error) {
		var requests []entity.Request[*v1.Sum]
		for i := range width {
			requests = append(requests, reservation(&v1.Order{Currency: fmt.Sprint(cmd.GetCurrency(), "-", i)}))
		}
		return entity.All(requests, reserved), nil
	})
	reserved.Handle(func(_ *entity.Context, s *v1.Order, _ []*v1.Sum) (*entity.Next, error) { return saga.Finish(s), nil })
	return k
}

// plain emits one event, and does not wait for it.
func plain() entity.Definer {
	k := plainKind.Kind()
	entity.Handle(k, func(c *entity.Context, _, cmd *v1.Order) (*v1.Order, error) {
		c.Emit(stockKind.To(cmd.GetCurrency()), &v1.Touch{})
		return cmd, nil
	})
	return k
}
