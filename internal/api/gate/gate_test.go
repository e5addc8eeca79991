package gate

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
)

// fill admits calls until one is refused, and gives their number and the limit that was hit.
func fill(a *Gate, c charge) (admitted int, limit string) {
	for ; ; admitted++ {
		if _, err := a.take(c); err != nil {
			e, _ := errors.AsType[*model.Error](err)
			return admitted, e.Details["limit"]
		}
	}
}

func TestFairShare(t *testing.T) {
	t.Parallel()
	const two = `{"a": "acme", "b": "beta"}`
	calls := func(c *auth.Credentials) *Gate {
		return ForClients(rpc.DefaultLimits(), c)
	}
	streams := func(c *auth.Credentials) *Gate { return ForStreams(rpc.DefaultLimits(), c) }
	for name, tt := range map[string]struct {
		table string
		of    func(*auth.Credentials) *Gate
		call  charge
		first int
	}{
		"calls":             {two, calls, charge{}, 6144},
		"large commands":    {two, calls, charge{bytes: 4 << 20}, 6},
		"waiting reads":     {two, calls, charge{waits: 1}, 1536},
		"streams of a kind": {two, streams, charge{bytes: 1 << 20}, 192},
		"named tenants":     {`{"a": {"tenant": "acme", "tenants": ["*"]}}`, calls, charge{}, 6144},
	} {
		a := tt.of(mustParse(t, tt.table))
		for i, tenant := range []string{"acme", "beta", "gamma"} {
			tt.call.tenant = tenant
			if n, _ := fill(a, tt.call); n == 0 || i == 0 && n != tt.first {
				t.Errorf("%s: %s got %d places; the first tenant should get %d, and each some", name, tenant, n, tt.first)
			}
		}
	}
	for tenant, c := range map[string]*auth.Credentials{"acme": mustParse(t, `{"a": "acme", "b": "acme"}`), auth.DefaultTenant: auth.OpenCredentials()} {
		if n, _ := fill(calls(c), charge{tenant: tenant}); n != rpc.DefaultLimits().InFlight {
			t.Errorf("the only tenant, %s, got %d places", tenant, n)
		}
	}
}

func TestTenantLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := mustParse(t, `{"a": {"tenant": "acme", "limits": {"rate": 10, "streams": 2}}, "p": {"tenant": "shop", "tenants": ["*"], "limits": {"in_flight": 5}}}`)
		calls := ForLists(rpc.DefaultLimits(), c)
		expect := func(a *Gate, tenant string, want int, wantLimit string) {
			t.Helper()
			if n, limit := fill(a, charge{tenant: tenant}); n != want || limit != wantLimit {
				t.Errorf("%s: %d admitted, then %s; want %d, then %s", tenant, n, limit, want, wantLimit)
			}
		}
		expect(calls, "acme", 10, "tenant.rate")
		<-time.After(300 * time.Millisecond)
		expect(calls, "acme", 3, "tenant.rate")
		<-time.After(time.Hour)
		expect(calls, "acme", 10, "tenant.rate")
		expect(calls, "any other", 5, "tenant.in_flight")
		expect(ForStreams(rpc.DefaultLimits(), c), "acme", 2, "tenant.streams")
		if err := c.Use([]byte(`{"a": {"tenant": "acme", "limits": {"in_flight": 30}}}`)); err != nil {
			t.Fatal(err)
		}
		expect(calls, "acme", 30-23, "tenant.in_flight")
	})
}

func TestIdleTenantsAreForgotten(t *testing.T) {
	t.Parallel()
	a := ForClients(rpc.DefaultLimits(), auth.OpenCredentials())
	_, _ = a.take(charge{tenant: "busy"})
	for i := range 5 * maxIdleTenants {
		leave, err := a.take(charge{tenant: fmt.Sprint(i)})
		if err != nil {
			t.Fatal(err)
		}
		leave()
	}
	if len(a.tenants) > maxIdleTenants+1 || a.tenants["busy"].calls != 1 {
		t.Errorf("%d tenants are kept, and of the busy one %+v", len(a.tenants), a.tenants["busy"])
	}
}

func mustParse(t *testing.T, table string) *auth.Credentials {
	t.Helper()
	c, err := auth.ParseCredentials([]byte(table))
	if err != nil {
		t.Fatal(err)
	}
	return c
}
