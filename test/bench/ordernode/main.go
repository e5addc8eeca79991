// Command ordernode runs the order of examples/sagas for "make bench STAGES=peers", which compares it with DBOS:
//
//	ordernode SUBCOMMAND…    is the writ binary with the order compiled in, whose sinks can use the http connector
//	ordernode worker VENDOR  is the guide's worker, with the order and its sink functions
package main

import (
	"os"

	"writ/actors/entity"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	"writ/examples/sagas/order"
	v1 "writ/examples/sagas/proto/orders/v1"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == "worker" {
		vendor := order.VendorAt(os.Args[2])
		worker.Main(worker.App{Name: "orders.v1", Kinds: order.Kinds(), Functions: order.Functions(vendor)})
		return
	}
	// The example's sinks call a worker. These declare no connector, so that the benchmark can choose http.
	order.Charges = entity.NewSink[*v1.Charge, *v1.Receipt](order.Orders, "payments", "")
	order.Shipments = entity.NewSink[*v1.Ship, *v1.Receipt](order.Orders, "carrier", "")
	cli.Main(order.Kinds()...)
}
