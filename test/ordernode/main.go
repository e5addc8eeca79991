// Command ordernode is a node with the order of examples/sagas compiled in. "make peers" compares it with DBOS.
package main

import (
	"writ/actors/entity"
	"writ/cmd/node/cli"
	"writ/examples/sagas/order"
	v1 "writ/examples/sagas/proto/orders/v1"
)

func main() {
	// The example's sinks call a worker. These declare no connector, so that the benchmark can choose http.
	order.Charges = entity.NewSink[*v1.Charge, *v1.Receipt](order.Orders, "payments", "")
	order.Shipments = entity.NewSink[*v1.Ship, *v1.Receipt](order.Orders, "carrier", "")
	cli.Main(order.Kinds()...)
}
