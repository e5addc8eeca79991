package kinds

import (
	"strconv"

	"writ/actors/entity"
	shopv1 "writ/proto/writ/shop/v1"
)

// reservations is the table of reservations, keyed by order. If they were in the state, each new one would
// rewrite all the others.
const reservations entity.Table[*shopv1.Reserve] = "reservations"

func stock() entity.Definer {
	k := Stocks.Kind()
	reservations.Keep(k)
	Count.Handle(k, count)
	reserve.On(k, onReserve)
	release.On(k, onRelease)
	return k
}

func count(c *entity.Context, s *shopv1.Stock, cmd *shopv1.Count) (*shopv1.Stock, error) {
	if cmd.GetOnHand() < 0 {
		return nil, c.Invalid("on_hand", "is negative")
	}
	if cmd.GetOnHand() < s.GetReserved() {
		return nil, c.RejectWith(entity.Details{"reserved": strconv.FormatInt(s.GetReserved(), 10)},
			entity.FailedPrecondition, "LESS_THAN_RESERVED", "%d are reserved: cancel orders first", s.GetReserved())
	}
	s.OnHand = cmd.GetOnHand()
	return s, nil
}

func onReserve(c *entity.Context, s *shopv1.Stock, asked *shopv1.Reserve) error {
	granted := asked.GetQuantity() <= s.GetOnHand()-s.GetReserved()
	if granted {
		s.Reserved += asked.GetQuantity()
		reservations.Put(c, c.Source().ID, asked)
	}
	reservation.Emit(c, c.Source().ID, &shopv1.Reservation{Granted: granted})
	return nil
}

func onRelease(c *entity.Context, s *shopv1.Stock, e *shopv1.Release) error {
	kept, ok := reservations.Get(c, c.Source().ID)
	if !ok {
		return nil // it was not granted
	}
	reservations.Delete(c, c.Source().ID)
	s.Reserved -= kept.GetQuantity()
	if e.GetShipped() {
		s.OnHand -= kept.GetQuantity()
	}
	return nil
}
