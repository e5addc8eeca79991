package node_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	goheap "writ/base/heap"
	"writ/cmd/node/node"
	accountv1 "writ/proto/writ/account/v1"
	"writ/test/helpers/virtual"
)

// heavyKind gives state and reply the sizes that a deposit and a withdrawal name. A transfer deletes.
func heavyKind() []entity.Definer {
	k := entity.NewKind[*accountv1.Balance]("heavy")
	entity.Handle(k, func(_ *entity.Context, s *accountv1.Balance, cmd *accountv1.Deposit) (*accountv1.Balance, error) {
		s.Currency = strings.Repeat("x", int(cmd.GetAmountMinor()))
		return &accountv1.Balance{}, nil
	})
	entity.Handle(k, func(_ *entity.Context, _ *accountv1.Balance, cmd *accountv1.Withdraw) (*accountv1.Balance, error) {
		return &accountv1.Balance{Currency: strings.Repeat("x", int(cmd.GetAmountMinor()))}, nil
	})
	entity.Handle(k, func(c *entity.Context, _ *accountv1.Balance, _ *accountv1.Transfer) (*accountv1.Balance, error) {
		c.Delete()
		return &accountv1.Balance{}, nil
	})
	return []entity.Definer{k}
}

// fillUntilRefused sends large commands until the cap refuses one, and gives that call.
func fillUntilRefused(t *testing.T, addr, command, limit string) (call webCall) {
	t.Helper()
	sent := 0
	eventually(t, func(ctx context.Context) (string, error) {
		sent++
		call = webCall{fmt.Sprintf("POST /v1/heavy/h%d/%s", sent, command), "Idempotency-Key: k", `{"amount_minor": 1000000}`, 429, `"limit":"` + limit}
		body, err := call.try(ctx, addr)
		if err != nil {
			return "", fmt.Errorf("%.300s", body)
		}
		return body, nil
	})
	if sent == 1 {
		t.Fatal("an empty node is at its cap")
	}
	expectWeb(t, addr, []webCall{{"GET /v1/heavy/other", "", "", 200, ""}, {"GET /readyz", "", "", 200, ""}})
	call.status, call.has = 200, `"replayed":false`
	return call
}

func TestDiskCapEndsWhenKeysExpire(t *testing.T) { virtual.Test(t, testDiskCapEndsWhenKeysExpire) }

func testDiskCapEndsWhenKeysExpire(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Kinds, cfg.Web.API, cfg.Caps.Disk = heavyKind(), "on", 2<<20
		cfg.Window, cfg.RetryHorizon = 3*time.Second, time.Second
	})
	addr := c.nodes["n1"].Addresses().HTTP
	again := fillUntilRefused(t, addr, "Withdraw", "disk-max-mb")
	eventually(t, func(ctx context.Context) (string, error) { return again.try(ctx, addr) })
}

func TestDeletesWorkAtTheDiskCap(t *testing.T) { virtual.Test(t, testDeletesWorkAtTheDiskCap) }

func testDeletesWorkAtTheDiskCap(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Kinds, cfg.Web.API, cfg.Caps.Disk = heavyKind(), "on", 2<<20 })
	addr := c.nodes["n1"].Addresses().HTTP
	again := fillUntilRefused(t, addr, "Deposit", "disk-max-mb")
	expectWeb(t, addr, []webCall{
		{"POST /v1/heavy/h1/Deposit", "Idempotency-Key: k", again.body, 200, `"replayed":true`},
		{"POST /v1/heavy/h1/Deposit", "Idempotency-Key: same size", again.body, 429, "disk-max-mb"},
		{"POST /v1/heavy/absent/Transfer", "Idempotency-Key: k", "{}", 429, "disk-max-mb"},
		{"POST /v1/heavy/h1/Deposit", "Idempotency-Key: smaller", `{"amount_minor": 1}`, 200, ""},
	})
	for i := 1; !strings.Contains(again.request, fmt.Sprintf("/h%d/", i)); i++ {
		expectWeb(t, addr, []webCall{{fmt.Sprintf("POST /v1/heavy/h%d/Transfer", i), "Idempotency-Key: k", "{}", 200, ""}})
	}
	eventually(t, func(ctx context.Context) (string, error) { return again.try(ctx, addr) })
}

// Not parallel: the heap is that of the whole process.
func TestMemoryCapShedsEntities(t *testing.T) { virtual.Test(t, testMemoryCapShedsEntities) }

func testMemoryCapShedsEntities(t *testing.T) {
	ballast := make([]byte, 100<<20) // never touched; it brings the least cap within reach
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Kinds, cfg.Web.API = heavyKind(), "on"
		runtime.GC()
		cfg.Caps.Memory = 2 * uint64(new(goheap.Budget).Live())
	})
	addr := c.nodes["n1"].Addresses().HTTP
	deposit := webCall{"POST /v1/heavy/h/Deposit", "Idempotency-Key: k", `{"amount_minor": 1}`, 200, ""}
	expectWeb(t, addr, []webCall{deposit})
	more := make([]byte, new(goheap.Budget).Live())
	runtime.GC()
	for _, metric := range []string{`writ_cap_reached{cap="memory"} 1`, "writ_memory_pressure 1", "writ_passivations_total 1"} {
		eventually(t, func(ctx context.Context) (string, error) {
			return webCall{"GET /metrics", "", "", 200, metric}.try(ctx, addr)
		})
	}
	deposit.headers, deposit.status, deposit.has = "Idempotency-Key: next", 429, `"limit":"memory-max-mb"`
	expectWeb(t, addr, []webCall{deposit, {"GET /v1/heavy/h", "", "", 200, `"version":1`}})
	runtime.KeepAlive(more)
	runtime.KeepAlive(ballast)
	deposit.status, deposit.has = 200, `"version":2`
	eventually(t, func(ctx context.Context) (string, error) { return deposit.try(ctx, addr) })
}
