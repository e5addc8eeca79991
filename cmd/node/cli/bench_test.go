package cli

import (
	"strings"
	"testing"

	"writ/cmd/node/node"
)

func TestBenchLoads(t *testing.T) {
	t.Parallel()
	call := towards("--addr", startNode(t, func(*node.Config) {}).Addresses().GRPC)
	bench := func(flags string, status int, texts ...string) {
		t.Helper()
		call(t, strings.Fields("bench --clients 2 --entities 3 "+flags)...).says(t, status, texts...)
	}
	bench("--load file --lines 20", 0, "20 commands in", "s on all nodes per 1,000 commands", "OK: effects")
	bench("--load reads --rate 100 --warmup 0s --duration 2s", 0, "s on all nodes per 1,000 reads", "failed 0")
	bench("--load file --lines 0", 2, "--lines must be at least 1")
	bench("--load file --rate 5", 2, "cannot be used with --load file")
	bench("--load writes", 2, "stale-reads")
}
