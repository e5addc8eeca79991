// Command agednode is the node with which old data is measured. Its kind "sale" is an order with an index by
// customer. It also runs the order saga of examples/sagas, and the example accounts. "agednode worker VENDOR" is
// that saga's worker.
//
// It uses only the public API, so that it can also be built with the last release.
package main

import (
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	"writ/examples/sagas/order"
	ordersv1 "writ/examples/sagas/proto/orders/v1"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		worker.Main(worker.App{Name: "orders.v1", Kinds: order.Kinds(), Functions: order.Functions(order.VendorAt(os.Args[2]))})
		return
	}
	// The example's sinks call a worker. These declare no connector, so that the benchmark can choose http.
	order.Charges = entity.NewSink[*ordersv1.Charge, *ordersv1.Receipt](order.Orders, "payments", "")
	order.Shipments = entity.NewSink[*ordersv1.Ship, *ordersv1.Receipt](order.Orders, "carrier", "")
	var s settings
	cli.MainWith(&s, func() ([]entity.Definer, error) { return slices.Concat(account.Kinds(), s.kinds()), nil })
}

// settings let the benchmark make stored data due for removal.
type settings struct {
	SaleWindow    time.Duration `help:"The idempotency window of the kind sale."`
	RushWindow    time.Duration `help:"Adds the kind rush, which is a sale with this window."`
	CartIdle      time.Duration `help:"Adds the kind cart, which is a sale that expires after this time."`
	CartRetention time.Duration `help:"The retention of a cart's journal."`
	OrderInWorker bool          `help:"Leaves the kinds of the order saga to a worker."`
}

func (s settings) kinds() []entity.Definer {
	var options []entity.KindOption
	if s.SaleWindow > 0 {
		options = append(options, entity.Window(s.SaleWindow))
	}
	kinds := sales("sale", 0, options...)
	if !s.OrderInWorker {
		kinds = append(kinds, order.Kinds()...)
	}
	if s.RushWindow > 0 {
		kinds = append(kinds, sales("rush", 0, entity.Window(s.RushWindow))...)
	}
	if s.CartIdle > 0 {
		kinds = append(kinds, sales("cart", s.CartRetention, entity.ExpireIdle(s.CartIdle))...)
	}
	return kinds
}

// sales defines a kind of orders, and that of their customers. A command with an address creates an order, and every
// command counts its amount up. A gift also sends an event to its customer, and sets a timer for the Unix time in its
// amount. With a retention, a new order gets an entry in its journal.
func sales(name string, retention time.Duration, options ...entity.KindOption) []entity.Definer {
	k := entity.NewKind[*testingv1.Order](name, options...)
	history := entity.NewJournal[*testingv1.Address](entity.Name[*testingv1.Order](name), "history")
	if retention > 0 {
		history.Keep(k, entity.RetainFor(retention))
	}
	entity.Handle(k, func(c *entity.Context, s, cmd *testingv1.Order) (*testingv1.Sum, error) {
		if cmd.GetTo() != nil {
			s.To = cmd.GetTo()
			s.Notes = cmd.GetNotes()
			if retention > 0 {
				history.Append(c, cmd.GetTo())
			}
		}
		if cmd.GetGift() {
			c.Emit(entity.To(name+"_customer", s.GetTo().GetStreet()), &testingv1.Told{Text: c.ID()})
			c.SetTimer("bill", entity.Timer{At: time.Unix(cmd.GetAmountMinor(), 0), Command: &testingv1.Order{}})
		}
		s.AmountMinor++
		return &testingv1.Sum{AmountMinor: s.GetAmountMinor()}, nil
	})
	entity.Index(k, "customer", func(s *testingv1.Order) string { return s.GetTo().GetStreet() })
	customers := entity.NewKind[*testingv1.Sum](name+"_customer", options...)
	entity.On(customers, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Told) error {
		s.Orders++
		return nil
	})
	addSaga(name, k, customers)
	return []entity.Definer{k, customers}
}

// addSaga adds a saga that creates an order with one request to its customer. The act "sleep" only sleeps for a second.
// The act "fail" leaves a stuck saga and a parked timer.
func addSaga(name string, k *entity.Kind[*testingv1.Order], customers *entity.Kind[*testingv1.Sum]) {
	count := entity.NewCommand[*testingv1.Touch, *testingv1.Sum](entity.Name[*testingv1.Sum](name + "_customer"))
	count.Handle(customers, func(_ *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		s.Orders++
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, _ *testingv1.Order, _ *testingv1.Touch) (*testingv1.Sum, error) {
		return nil, refuse(c)
	}, entity.Private())
	place := entity.NewCommand[*testingv1.Act, *testingv1.Sum](entity.Name[*testingv1.Order](name)).Saga(k, time.Hour)
	counted := entity.NewStep[*testingv1.Sum](place, "counted")
	refused := entity.NewStep[*testingv1.Sum](place, "refused")
	woken := entity.NewStep[*emptypb.Empty](place, "woken")
	place.Start(func(c *entity.Context, s *testingv1.Order, act *testingv1.Act) (*entity.Next, error) {
		request := count.Request(act.GetToId(), &testingv1.Touch{}).Irreversible()
		switch act.GetWhat() {
		case "sleep":
			return entity.Sleep(time.Second, woken), nil
		case "fail":
			c.SetTimer("refused", entity.Timer{After: time.Millisecond, Command: &testingv1.Touch{}})
			return place.Reply(&testingv1.Sum{}, request.Then(refused)), nil
		}
		s.To = &testingv1.Address{Street: act.GetToId()}
		s.Notes = []string{act.GetText()}
		s.AmountMinor++
		return request.Then(counted), nil
	})
	counted.Handle(func(_ *entity.Context, s *testingv1.Order, _ *testingv1.Sum) (*entity.Next, error) {
		return place.Finish(&testingv1.Sum{AmountMinor: s.GetAmountMinor()}), nil
	})
	refused.Handle(func(c *entity.Context, _ *testingv1.Order, _ *testingv1.Sum) (*entity.Next, error) {
		return nil, refuse(c)
	})
	woken.Handle(func(*entity.Context, *testingv1.Order, *emptypb.Empty) (*entity.Next, error) {
		return place.Finish(&testingv1.Sum{}), nil
	})
}

func refuse(c *entity.Context) error {
	return c.Reject(entity.FailedPrecondition, "REFUSED", "the benchmark asks for it")
}
