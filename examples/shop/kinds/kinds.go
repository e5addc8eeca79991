// Package kinds is a shop: an order reserves stock, is paid or cancelled, and counts in the sales.
package kinds

import (
	"time"

	"writ/actors/entity"
	shopv1 "writ/proto/writ/shop/v1"
)

// These are the names of the kinds.
const (
	Stocks entity.Name[*shopv1.Stock]  = "stock"
	Orders entity.Name[*shopv1.Order]  = "order"
	Sales  entity.Name[*shopv1.Totals] = "sales"
)

// SalesID is the id of the one entity of kind Sales.
const SalesID = "all"

// These are the commands and queries that clients may send.
var (
	Count  = entity.NewCommand[*shopv1.Count, *shopv1.Stock](Stocks)
	Place  = entity.NewCommand[*shopv1.Place, *shopv1.Order](Orders)
	Pay    = entity.NewCommand[*shopv1.Pay, *shopv1.Order](Orders)
	Cancel = entity.NewCommand[*shopv1.Cancel, *shopv1.Order](Orders)
	Report = entity.NewQuery[*shopv1.Report, *shopv1.Totals](Sales)
)

// These are the events that the kinds send to each other.
var (
	reserve     = entity.NewEvent[*shopv1.Reserve](Stocks)
	release     = entity.NewEvent[*shopv1.Release](Stocks)
	reservation = entity.NewEvent[*shopv1.Reservation](Orders)
	ended       = entity.NewEvent[*shopv1.Totals](Sales)
)

// Shop holds the shop's settings. Its struct tags turn them into command-line flags.
type Shop struct {
	PayWithin time.Duration `default:"15m" help:"How long an order waits for its payment."`
}

// Kinds defines the kinds.
func (s Shop) Kinds() []entity.Definer { return []entity.Definer{stock(), s.order(), sales()} }
