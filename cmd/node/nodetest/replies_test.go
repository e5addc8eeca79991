package nodetest_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/explain"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const gates entity.Name[*testingv1.Sum] = "gate"

var (
	enter    = entity.NewCommand[*testingv1.Order, *testingv1.Sum](gates)
	openGate = entity.NewCommand[*wrapperspb.Int64Value, *testingv1.Sum](gates)
)

// An order waits at a gate, for as many milliseconds as its amount says, until the gate is opened.
func gateKinds() []entity.Definer {
	k := gates.Kind()
	enter.Handle(k, func(c *entity.Context, s *testingv1.Sum, o *testingv1.Order) (*testingv1.Sum, error) {
		s.Orders++
		return nil, c.ReplyLater(time.Duration(o.GetAmountMinor()) * time.Millisecond)
	})
	openGate.Handle(k, func(c *entity.Context, s *testingv1.Sum, n *wrapperspb.Int64Value) (*testingv1.Sum, error) {
		s.AmountMinor = n.GetValue()
		for _, p := range enter.AllPending(c) {
			p.Reply(s)
		}
		return s, nil
	})
	return []entity.Definer{k}
}

// fetch returns the status and the body of a response.
func fetch(ctx context.Context, caller *http.Client, method, url, key, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", key)
	res, err := caller.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	return fmt.Sprint(res.StatusCode, " ", string(text)), err
}

func TestPendingKeyAcrossAFailover(t *testing.T) { virtual.Test(t, testPendingKeyAcrossAFailover) }

func testPendingKeyAcrossAFailover(t *testing.T) {
	c := secured.Start(t, 3, gateKinds, func(cfg *node.Config) { cfg.Web.API = "on" })
	const long = `{"amount_minor": 3600000}`
	nodes := []string{"n1", "n2", "n3"}
	// all makes a request to every node, since any of them may lead or have led the shard.
	all := func(ctx context.Context, method, path, key, body string) (responses string, _ error) {
		for _, name := range nodes {
			got, err := fetch(ctx, c.Credentials.HTTP(secured.Application), method, c.Credentials.URL(c.Addresses(name).HTTP+path), key, body)
			if err != nil {
				return "", err
			}
			responses += got
		}
		return responses, nil
	}
	// see repeats that until the responses have all the texts: a leader may be missing at first.
	see := func(method, path, key, body string, texts ...string) {
		t.Helper()
		testutil.WaitFor(t, func(ctx context.Context) (string, error) {
			got, err := all(ctx, method, path, key, body)
			for _, text := range texts {
				if err == nil && !strings.Contains(got, text) {
					err = fmt.Errorf("%s %s lacks %q: %.600s", method, path, text, got)
				}
			}
			return got, err
		})
	}
	waiter := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		sum, _, err := client.Call(ctx, c.Client(), enter, "g", "k", &testingv1.Order{AmountMinor: 3600000})
		if err == nil && (sum.GetAmountMinor() != 42 || sum.GetOrders() != 2) {
			err = fmt.Errorf("the reply is %v", sum)
		}
		waiter <- err
	}()
	see("POST", "/v1/gate/g/Order?no_wait=true", "k", long, "409 ", "pending_until")
	victim := c.Leader(gates.To("g"))
	c.Kill(victim)
	nodes = slices.DeleteFunc(nodes, func(name string) bool { return name == victim })

	see("GET", "/v1/gate/g/Order/outcome", "k", "", "200 ", `"state":"IN_FLIGHT"`, `"executed":"unknown"`)
	see("POST", "/v1/gate/g/Order", "k", `{"amount_minor": 1}`, "422 ")
	see("POST", "/v1/gate/g/Order", "short", `{"amount_minor": 1}`, "410 ", entity.ReplyTimeout, `"executed":"unknown"`)
	see("GET", "/metrics", "", "", "writ_replies_pending 1\n", `writ_replies_completed_total{by="deadline"} 1`)
	awaitIdle := func(want int) {
		t.Helper()
		testutil.WaitFor(t, func(ctx context.Context) (string, error) {
			text, err := all(ctx, "GET", "/metrics", "", "")
			if idle := strings.Count(text, "writ_idempotency_oldest_pending_age_seconds 0\n"); err == nil && idle != want {
				err = fmt.Errorf("%d nodes have no pending key, want %d", idle, want)
			}
			return text, err
		})
	}
	awaitIdle(1)
	cluster := adminclient.NewCluster(c.Credentials.Admin(secured.View, c.Addresses(nodes[0]).GRPC))
	defer cluster.Close()
	for key, want := range map[string]string{"k": "The reply is pending until", "short": "do not send it with a new key", "": `with key "k" is pending`} {
		about := &recordv1.EventId{Source: &recordv1.Ref{Tenant: secured.Tenant, Kind: "gate", Id: "g"}}
		text := testutil.WaitFor(t, func(ctx context.Context) (string, error) {
			var out strings.Builder
			found, err := explain.Gather(ctx, nodev1.NewAdminServiceClient(cluster.Conn(adminclient.HasShards)), explain.Question{About: about, Key: key})
			if err == nil {
				found.Print(&out)
			}
			return out.String(), err
		})
		if !strings.Contains(text, want) {
			t.Errorf("key %q is explained as %s", key, text)
		}
	}

	entitytest.Call(t, c.Client(), openGate, "g", wrapperspb.Int64(42))
	if err := <-waiter; err != nil {
		t.Error(err)
	}
	see("POST", "/v1/gate/g/Order", "k", long, "200 ", `"replayed":true`, `"amount_minor":"42"`)
	awaitIdle(2)
	c.Restart(victim)
	c.Audit()
}
