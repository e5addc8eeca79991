package node_test

import (
	"strings"
	"testing"

	"writ/actors/client"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

func TestRequestMetrics(t *testing.T) { virtual.Test(t, testRequestMetrics) }

func testRequestMetrics(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Web.API = "on" })
	for _, unary := range []bool{false, true} {
		// An attempt that times out could be counted in addition to its retry.
		cl, err := client.New(client.Config{Addresses: c.addresses(), Unary: unary, AttemptTimeout: testutil.WaitTimeout})
		noError(t, err)
		t.Cleanup(func() { _ = cl.Close() })
		for _, amount := range []int64{1, 1, 1, 2} {
			if _, err := cl.Submit(t.Context(), "account", "a", "k", eur(amount), clientOptions()); (err == nil) != (amount == 1) {
				t.Fatalf("amount %d: %v", amount, err)
			}
		}
	}
	expectWeb(t, c.nodes["n1"].Addresses().HTTP, []webCall{
		{"GET /v1/account/private", "", "", 200, ""},
		{"POST /v1/account/private/Deposit", "", "{}", 400, ""},
		{"private /private", "", "", 404, ""},
		{"GET /v1/account:count", "", "", 200, ""},
		{"GET /healthz", "", "", 200, ""},
	})
	text := c.metrics(t.Context(), "n1")
	for _, want := range []string{
		`writ_requests_total{code="OK",method="writ.v1.EntityService/Submit",protocol="grpc"} 6`,
		`writ_requests_total{code="ABORTED",method="writ.v1.EntityService/Submit",protocol="grpc"} 2`,
		`writ_requests_total{code="200",method="read",protocol="http"} 1`,
		`writ_requests_total{code="400",method="submit",protocol="http"} 1`,
		`writ_requests_total{code="404",method="other",protocol="http"} 1`,
		`writ_requests_total{code="200",method="GET /healthz",protocol="http"} 1`,
		`writ_requests_total{code="200",method="count",protocol="http"} 1`,
		`writ_request_seconds_count{method="read",protocol="http"} 1`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("no %s", want)
		}
	}
	if strings.Contains(text, "private") {
		t.Error("a caller's text has become a label")
	}
}
