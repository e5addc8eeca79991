// Command consolenode is the node that test/console runs. It adds a kind with a journal, timers and a
// deferred reply to the built-in ones. With the argument "worker", it is the worker of an app, and with "orders"
// that of the order example. A cluster named "shop" has the kinds of test/helpers/sagashop instead.
package main

import (
	"os"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	"writ/examples/sagas/order"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/helpers/sagashop"
)

// diary returns a kind that keeps each deposit in a journal, and sets a daily timer that is named after its
// reference. A deposit of 13 defers a reply that never comes, and one of 666 panics with its reference.
func diary() entity.Definer {
	diaries := entity.Name[*accountv1.Balance]("diary")
	k, pages := diaries.Kind(), entity.NewJournal[*accountv1.Deposit](diaries, "pages")
	pages.Keep(k)
	entity.Handle(k, func(c *entity.Context, s *accountv1.Balance, d *accountv1.Deposit) (*accountv1.Balance, error) {
		if d.GetAmountMinor() == 666 {
			panic(d.GetReference())
		}
		s.AmountMinor += d.GetAmountMinor()
		pages.Append(c, d)
		if d.GetReference() != "" {
			c.SetTimer(d.GetReference(), entity.Timer{After: 24 * time.Hour, CatchUp: entity.CatchUpOnce, Every: 24 * time.Hour, Command: d})
		}
		if d.GetAmountMinor() == 13 {
			return nil, c.ReplyLater(time.Second)
		}
		return s, nil
	})
	return k
}

// idle returns a kind that accepts deposits and ignores them.
func idle[S proto.Message](name string) entity.Definer {
	k := entity.NewKind[S](name)
	entity.Handle(k, func(_ *entity.Context, s S, _ *accountv1.Deposit) (S, error) { return s, nil })
	return k
}

func main() {
	switch {
	case len(os.Args) > 1 && os.Args[1] == "worker":
		worker.Main(worker.App{Name: "jars", Kinds: []entity.Definer{idle[*accountv1.Balance]("jar")}})
	case len(os.Args) > 1 && os.Args[1] == "orders":
		worker.Main(worker.App{Name: "orders.v1", Kinds: order.Kinds(), Functions: order.Functions(order.VendorAt(os.Getenv("VENDOR_URL")))})
	case os.Getenv("CONSOLENODE_MISREAD") != "": // a release that has changed the type of a state
		cli.Main(append(account.Kinds(), idle[*accountv1.Posted]("diary"))...)
	case slices.Contains(os.Args, "shop"): // the name of the cluster
		cli.Main(sagashop.Kinds()...)
	default:
		cli.Main(append(account.Kinds(), diary())...)
	}
}
