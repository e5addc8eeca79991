package cli

import (
	"strings"
	"testing"

	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

func TestBenchLoads(t *testing.T) { virtual.Test(t, testBenchLoads) }

func testBenchLoads(t *testing.T) {
	call := towards("--addr", startNode(t, func(*node.Config) {}).Addresses().GRPC)
	bench := func(flags string, status int, texts ...string) {
		t.Helper()
		call(t, strings.Fields("bench --clients 2 --entities 3 "+flags)...).says(t, status, texts...)
	}
	bench("--load file --lines 20", 0, "20 commands in", "s on all nodes per 1,000 commands", "OK: effects")
	// A run fails unless a call is answered within its duration.
	bench("--load reads --rate 100 --warmup 0s --duration 1s", 0, "s on all nodes per 1,000 reads", "failed 0")
	bench("--load transfers --open --rate 20 --warmup 0s --duration 1s", 0, "failed 0", "OK: effects")
	bench("--load events --rate 20 --warmup 0s --duration 1s", 0, "failed 0", "OK: effects")
	bench("--duplicates 0.5 --rate 50 --warmup 0s --duration 1s", 0, "(answered differently: 0), failed 0", "OK: effects")
	bench("--open", 2, "--open needs a --rate")
	call(t, "bench", "--load", "transfers", "--entities", "1").says(t, 2, "at least 2 --entities")
	bench("--load file --lines 0", 2, "--lines must be at least 1")
	bench("--load file --rate 5", 2, "cannot be used with --load file")
	bench("--load writes", 2, "stale-reads")
}
