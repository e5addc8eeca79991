package cli

import (
	"bytes"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// planKind sets three timers at an Act. Its Renew is rejected while declined is set.
func planKind(declined *atomic.Bool, renewals *atomic.Int64) entity.Definer {
	k := entity.NewKind[*testingv1.Sum]("plan")
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Act) (*testingv1.Sum, error) {
		newer := &testingv1.Renew{}
		newer.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 1))
		c.SetTimer("newer", entity.Timer{At: c.Time().Add(-2 * time.Minute), Command: newer})
		c.SetTimer("once", entity.Timer{Command: &testingv1.Renew{}})
		c.SetTimer("monthly", entity.Timer{At: time.Date(2100, 1, 31, 0, 0, 0, 0, time.UTC), CatchUp: entity.CatchUpOnce, Months: 1, Command: &testingv1.Renew{}})
		return s, nil
	})
	entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Renew) (*testingv1.Sum, error) {
		if declined.Load() {
			return nil, c.Reject(entity.FailedPrecondition, "NO_CARD", "no card")
		}
		renewals.Add(1)
		return s, nil
	}, entity.Private())
	return k
}

func TestOperateTimers(t *testing.T) { virtual.Test(t, testOperateTimers) }

func testOperateTimers(t *testing.T) {
	var declined atomic.Bool
	var renewals atomic.Int64
	declined.Store(true)
	kinds := func() []entity.Definer { return []entity.Definer{planKind(&declined, &renewals)} }
	n := nodetest.Start(t, 1, kinds, func(c *node.Config) { c.Web.API = "on" }).Node("n1")
	writ := func(line string) result { return towards("--addr", n.Addresses().GRPC)(t, strings.Fields(line)...) }
	await := func(read func() string, texts ...string) {
		t.Helper()
		if t.Failed() {
			t.FailNow()
		}
		for _, text := range texts {
			t.Log("waiting for", text)
			eventually(t, func() bool { return strings.Contains(read(), text) })
		}
	}
	problems := func() string { return writ("timers list --problems").out }
	web := func(method, path string) string {
		status, body := fetch(t, method, "http://"+n.Addresses().HTTP+path)
		return fmt.Sprint(status, " ", body)
	}

	writ("submit --kind plan --id a --key 1 --command writ.testing.v1.Act --json {}").says(t, 0)
	writ("timers retry --entity plan/a --name yearly").says(t, 1, "has no timer")
	writ("timers retry --entity plan/a --name monthly").says(t, 1, "not due yet")
	writ("timers fire --entity plan/a --name yearly").says(t, 1, "has no timer")
	writ("timers fire --entity plan/a --name monthly").says(t, 0, "fires now")
	await(problems, "PARKED", "LATE", "finish the deploy", "REJECTED", "2100-02-28", "1 month in UTC")
	writ("explain --entity plan/a").says(t, 0, "It is parked: rejected: NO_CARD", "The series continues", "does not know: 99")
	await(func() string { return web(http.MethodGet, "/metrics") }, "writ_timers_rejected_total 1")
	for _, problem := range []string{"parked", "late", "rejected"} {
		eventually(t, func() bool {
			for line := range strings.Lines(web(http.MethodGet, "/metrics")) {
				if strings.HasPrefix(line, `writ_timer_problems{problem="`+problem) && strings.HasSuffix(line, " 1\n") {
					return true
				}
			}
			return false
		})
	}

	if doc := web(http.MethodGet, "/v1/openapi.json"); !strings.Contains(doc, "/Act") || strings.Contains(doc, "Renew") {
		t.Errorf("OpenAPI: %s", doc)
	}
	for _, path := range []string{"Renew", "Renew/cancel"} {
		if answer := web(http.MethodPost, "/v1/plan/a/"+path); !strings.HasPrefix(answer, "403") || !strings.Contains(answer, "is private") {
			t.Errorf("%s: %s", path, answer)
		}
	}

	var out bytes.Buffer
	check := func(kinds ...entity.Definer) error {
		out.Reset()
		return run(t.Context(), []string{"check", "--addr", n.Addresses().GRPC}, kinds, streams{&out, &out})
	}
	if err := check(kinds()...); err != nil || out.String() != "0 breaking changes, 0 warnings.\n" {
		t.Errorf("the same kinds: %v, %s", err, &out)
	}
	next := entity.NewKind[*testingv1.Sum]("plan")
	entity.On(next, func(*entity.Context, *testingv1.Sum, *testingv1.Told) error { return nil })
	if err := check(next); !errors.Is(err, errSilent) || !strings.Contains(out.String(), "does not handle this command. Affects 3 timers") {
		t.Errorf("without the handler: %v, %s", err, &out)
	}

	writ("timers reset --all").says(t, 0, "Reset 0 timers.") // a first occurrence in 2100 is no problem
	writ("timers reset --entity plan/a --name newer").says(t, 1, "does not repeat")

	declined.Store(false)
	writ("timers cancel --entity plan/a --name newer --dry-run").says(t, 0, `would cancel timer "newer" of plan/a`)
	writ("timers retry --all --dry-run").says(t, 0, "would retry 1 timer")
	writ("timers cancel --entity plan/a --name newer --dry-run --json").says(t, 0, `"newer"`)
	writ("timers cancel --entity plan/a --name=").says(t, 2, "--name is empty")
	writ("timers cancel --entity plan/a --name newer").says(t, 0, "is cancelled")
	writ("timers retry --all").says(t, 0, "Retrying 1 timer.")
	writ("timers fire --entity plan/a --name monthly").says(t, 0)
	await(func() string { return writ("timers list").out }, "2100-03-31")
	eventually(t, func() bool { return renewals.Load() == 2 })
	if left := problems(); strings.Contains(left, "plan/a") {
		t.Error(left)
	}
	writ("timers reset --entity plan/a --name monthly").says(t, 0, "is reset")
	if list := writ("timers list").out; strings.Contains(list, "2100-") {
		t.Error(list)
	}
}
