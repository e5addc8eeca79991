package kinds

import (
	"errors"
	"fmt"
	"log/slog"
	"time"

	"writ/actors/entity"
	shopv1 "writ/proto/writ/shop/v1"
)

// These limits keep an order's amount from overflowing.
const (
	maxLines    = 100
	maxSku      = 64
	maxQuantity = 1000
	maxPrice    = 10_000_000
)

func (s Shop) order() entity.Definer {
	k := Orders.Kind()
	Place.Handle(k, s.place)
	Pay.Handle(k, pay)
	Cancel.Handle(k, cancel)
	reservation.On(k, onReservation)
	entity.Index(k, "status", func(o *shopv1.Order) string { return o.GetStatus().String() })
	return k
}

func (s Shop) place(c *entity.Context, o *shopv1.Order, cmd *shopv1.Place) (*shopv1.Order, error) {
	if err := checkLines(c, cmd.GetLines()); err != nil {
		return nil, err
	}
	if o.GetStatus() != shopv1.Order_STATUS_UNSPECIFIED {
		return nil, c.Reject(entity.AlreadyExists, "PLACED", "order %s has been placed", c.ID())
	}
	o.Status, o.Lines = shopv1.Order_RESERVING, cmd.GetLines()
	for _, line := range o.GetLines() {
		reserve.Emit(c, line.GetSku(), &shopv1.Reserve{Quantity: line.GetQuantity()})
	}
	c.SetTimer("unpaid", entity.Timer{After: s.PayWithin, Command: &shopv1.Cancel{Why: "not paid in time"}})
	return o, nil
}

// checkLines reports every invalid field of the order's lines. An invalid command leaves no stored outcome,
// so the caller may correct it and send it again with the same key.
func checkLines(c *entity.Context, lines []*shopv1.Line) error {
	if len(lines) == 0 || len(lines) > maxLines {
		return c.Invalid("lines", "must be 1 to %d", maxLines)
	}
	var errs []error
	seen := map[string]bool{}
	for i, line := range lines {
		at := fmt.Sprintf("lines[%d].", i)
		if sku := line.GetSku(); sku == "" || len(sku) > maxSku || seen[sku] {
			errs = append(errs, c.Invalid(at+"sku", "must have 1 to %d bytes, and stand in one line only", maxSku))
		}
		if n := line.GetQuantity(); n < 1 || n > maxQuantity {
			errs = append(errs, c.Invalid(at+"quantity", "must be 1 to %d", maxQuantity))
		}
		if n := line.GetPriceMinor(); n < 0 || n > maxPrice {
			errs = append(errs, c.Invalid(at+"price_minor", "must be 0 to %d", maxPrice))
		}
		seen[line.GetSku()] = true
	}
	return errors.Join(errs...)
}

func onReservation(c *entity.Context, o *shopv1.Order, r *shopv1.Reservation) error {
	switch {
	case o.GetStatus() != shopv1.Order_RESERVING: // the order was cancelled meanwhile, and has already released the stock
	case !r.GetGranted():
		o.Why = "sold out: " + c.Source().ID
		end(c, o, shopv1.Order_CANCELLED, &shopv1.Totals{Cancelled: 1})
	default:
		o.Granted++
		if int(o.GetGranted()) == len(o.GetLines()) {
			o.Status = shopv1.Order_UNPAID
		}
	}
	return nil
}

func pay(c *entity.Context, o *shopv1.Order, cmd *shopv1.Pay) (*shopv1.Order, error) {
	if err := checkOpen(c, o); err != nil {
		return nil, err
	}
	if o.GetStatus() == shopv1.Order_RESERVING { // ask for a retry, because a rejection would be final for this key
		return nil, c.NotYet(50*time.Millisecond, "RESERVING", "the stock has not answered")
	}
	sale := &shopv1.Totals{Paid: 1}
	for _, line := range o.GetLines() {
		sale.AmountMinor += line.GetQuantity() * line.GetPriceMinor()
	}
	o.Payment = cmd.GetPayment()
	end(c, o, shopv1.Order_PAID, sale)
	return o, nil
}

func cancel(c *entity.Context, o *shopv1.Order, cmd *shopv1.Cancel) (*shopv1.Order, error) {
	if err := checkOpen(c, o); err != nil {
		return nil, err
	}
	o.Why = cmd.GetWhy()
	end(c, o, shopv1.Order_CANCELLED, &shopv1.Totals{Cancelled: 1})
	return o, nil
}

func checkOpen(c *entity.Context, o *shopv1.Order) error {
	switch status := o.GetStatus(); status {
	case shopv1.Order_STATUS_UNSPECIFIED:
		return c.Reject(entity.NotFound, "NOT_PLACED", "there is no order %s", c.ID())
	case shopv1.Order_PAID, shopv1.Order_CANCELLED:
		return c.RejectWith(entity.Details{"status": status.String(), "why": o.GetWhy()}, entity.FailedPrecondition, "ENDED", "order %s is %s", c.ID(), status)
	case shopv1.Order_RESERVING, shopv1.Order_UNPAID:
	}
	return nil
}

// end closes the order, and releases the stock of every line. It also releases lines that have not been
// granted yet, which is safe because the release follows the reservation in the same lane.
func end(c *entity.Context, o *shopv1.Order, status shopv1.Order_Status, counts *shopv1.Totals) {
	o.Status = status
	c.CancelTimer("unpaid")
	for _, line := range o.GetLines() {
		release.Emit(c, line.GetSku(), &shopv1.Release{Shipped: status == shopv1.Order_PAID})
	}
	ended.Emit(c, SalesID, counts)
	c.Log().Info("order ended", slog.String("status", status.String()))
}
