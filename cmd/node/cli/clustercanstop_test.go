package cli

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

func TestCanStop(t *testing.T) { virtual.Test(t, testCanStop) }

func testCanStop(t *testing.T) {
	secure(t)
	c := operate(t, 3, account.Kinds)
	canStop := func(args ...string) result {
		return call(t, append([]string{"cluster", "can-stop", "--addr", c.Addresses("n1").GRPC}, args...)...)
	}
	canStop("n2", "--wait", "1m").says(t, 0, "n2 can stop")
	canStop("n9", "--wait", "1m").says(t, 1, "registered: n1, n2, n3")

	var n2, n3 result
	var callers sync.WaitGroup
	callers.Go(func() { n2 = canStop("n2", "--reserve", "1m", "--holder", "alice") })
	callers.Go(func() { n3 = canStop("n3", "--reserve", "1m", "--holder", "bob") })
	callers.Wait()
	if n2.status+n3.status != 3 {
		t.Fatalf("exactly one caller must be allowed:\n%v\n%v", n2, n3)
	}
	canStop("n1").says(t, 3, "has reserved the stop of")
	canStop("n1", "--reserve", "1h", "--holder", "carol", "--wait", "45s").says(t, 3)
	canStop("n1", "--reserve", "1h", "--holder", "carol", "--wait", "30s").says(t, 0) // the first reservation expires
	canStop("n1", "--release", "--holder", "alice").says(t, 0)
	canStop("n1", "--reserve", "1m", "--holder", "alice").says(t, 3, "carol has reserved the stop of n1")
	canStop("n1", "--release", "--holder", "carol").says(t, 0)

	c.Kill("n3")
	canStop("n3", "--wait", "1m", "--json").says(t, 0, `"can_stop": true`)
	awaitText(t, func() string { // while a leadership moves, the reason is a different one
		res := canStop("n2")
		res.says(t, 3, "n2 cannot stop now")
		return res.out
	}, "shard 0 would have 1 of the 2 voters that it needs: n3 does not answer")
	c.Restart("n3")
	canStop("n2", "--wait", "1m").says(t, 0, "n2 can stop")
}

func TestStatusWarnsOfClocksAndZones(t *testing.T) { virtual.Test(t, testStatusWarnsOfClocksAndZones) }

func testStatusWarnsOfClocksAndZones(t *testing.T) {
	var offset atomic.Int64
	offset.Store(int64(24 * time.Hour))
	secure(t)
	c := operate(t, 3, account.Kinds, func(cfg *node.Config) {
		cfg.Zone = map[string]string{"n1": "a", "n2": "a", "n3": "b"}[cfg.ID]
		if cfg.ID == "n2" {
			cfg.ClockStepHold = time.Minute
			cfg.Clock = func() time.Time { return time.Now().Add(time.Duration(offset.Load())) }
		}
	})
	await := func(line string, present bool) {
		t.Helper()
		awaitSuccess(t, func() error {
			if out := c.writ("cluster", "status").out; strings.Contains(out, line) != present {
				return fmt.Errorf("%q must be present: %v\n%s", line, present, out)
			}
			return nil
		})
	}
	await("clock: n2: its clock is 24h0m0s ahead of the other nodes", true)
	await("clock: n1", false)
	await("clocks of 3 nodes differ by up to 2", true)
	await(`zones: losing zone "a" would cost`, true)
	offset.Store(0)
	await("clock: ", false)
}

func TestStatusNamesAFullDisk(t *testing.T) { virtual.Test(t, testStatusNamesAFullDisk) }

func testStatusNamesAFullDisk(t *testing.T) {
	cfg := testnode.Config(t.TempDir(), "test", "n1", []string{"n1"})
	cfg.FreeMin = 1 << 50
	n := testnode.Start(t, cfg)
	defer func() { _ = n.Kill() }()
	awaitText(t, func() string { return call(t, "cluster", "status", "--addr", n.Addresses().GRPC).out }, "\ndisk: n1: ")
}
