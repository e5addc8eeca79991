// Command checkout is a shop on Writ. An order charges a card, takes an item from the stock
// or gives the money back, writes to PostgreSQL, publishes to Kafka and sends a mail. The
// request that places the order returns the result of the charge.
//
//	go run ./examples/checkout
//
// starts three nodes and the four outside systems, places orders, kills a node in the middle
// of a charge, and compares what each system holds. PostgreSQL must be installed; it need
// not run. Given a subcommand, the program acts as the writ binary with the shop's kinds.
//
// The shop is kinds.go and sinks.json. The other files run the demo.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"writ/cmd/node/cli"
)

func main() {
	if len(os.Args) > 1 {
		cli.Main(kinds()...)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var t terminal
	defer t.cleanUp()
	demo(ctx, &t)
}

// terminal replaces testing.T when the demo runs from the command line.
type terminal struct{ cleanups []func() }

func (t *terminal) Helper()                          {}
func (t *terminal) Cleanup(f func())                 { t.cleanups = append(t.cleanups, f) }
func (t *terminal) Logf(format string, args ...any)  { fmt.Printf(format+"\n", args...) }
func (t *terminal) Skipf(format string, args ...any) { t.Fatalf(format, args...) }

func (t *terminal) Fatalf(format string, args ...any) {
	t.cleanUp()
	fmt.Fprintf(os.Stderr, "checkout: "+format+"\n", args...)
	os.Exit(1)
}

func (t *terminal) cleanUp() {
	for _, f := range slices.Backward(t.cleanups) {
		f()
	}
}
