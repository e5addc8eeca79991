// Command worker runs the order's handlers and sink functions. VENDOR_URL names the vendor.
package main

import (
	"os"

	"writ/actors/worker"
	"writ/examples/sagas/order"
)

func main() {
	worker.Main(worker.App{Name: "orders.v1", Kinds: order.Kinds(), Functions: order.Functions(order.VendorAt(os.Getenv("VENDOR_URL")))})
}
