//go:build faults

package node_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"testing"

	"google.golang.org/grpc/codes"

	"writ/actors/client"
	"writ/base/fault"
	"writ/cmd/node/node"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// arm arms a fault point of this process, over the HTTP port of one of its nodes.
func (c *testCluster) arm(point fault.Name, action fault.Action) {
	c.t.Helper()
	form := url.Values{"point": {string(point)}, "action": {string(action)}}
	res, err := c.credentials.HTTP(secured.Operate).PostForm(c.url("n1", "/debug/fault"), form)
	noError(c.t, err)
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		c.t.Fatalf("arm %s: %s", point, res.Status)
	}
}

// TestFaultLostConfirmationIsOneTrace covers that a row whose confirmation is lost
// is sent again in the trace of its command, and confirmed without effect there.
func TestFaultLostConfirmationIsOneTrace(t *testing.T) {
	virtual.Test(t, testFaultLostConfirmationIsOneTrace)
}

func testFaultLostConfirmationIsOneTrace(t *testing.T) {
	col := newCollector(t)
	c := newSecuredCluster(t, 3, col.conf)
	c.settle()
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	c.traced(col, func(r *trial) {
		payer := c.accountApart(r.name("payer"))
		receiver := c.accountApart(r.name("receiver"), payer)
		c.openAccount(payer) // nothing is on its way when the point is armed
		c.arm(fault.AfterSend, fault.Error)
		req := command(t, "account", payer, "k", &accountv1.Transfer{To: receiver, AmountMinor: 7, Currency: "EUR"})
		if _, ok := r.submit(cl, req, codes.OK); !ok {
			return
		}
		again := r.await("writ.apply", map[string]string{"applied_before": "true"})
		row := map[string]string{"source.id": again.attrs["source.id"], "sequence": again.attrs["sequence"]}
		row["attempt"] = "1"
		lost := r.await("writ.send", row)
		row["attempt"] = "2"
		repeated := r.await("writ.send", row)
		if !lost.failed || repeated.failed || lost.attrs["destination.id"] != again.attrs["entity.id"] || repeated.attrs["destination.id"] != again.attrs["entity.id"] {
			r.t.Errorf("lost %v\nrepeated %v\nagain %v", lost, repeated, again)
		}
		if lost.parent != repeated.parent || again.parent != lost.parent {
			r.t.Errorf("sends and handlings follow different steps:\n%v\n%v\n%v", lost, repeated, again)
		}
		c.audit()
		if got := balance(t, c.client(), receiver); got != 7 {
			t.Errorf("balance %d of the receiver, want 7", got)
		}
	})
}

// TestFaultOutcomeUnknown covers the row of the outcome table about a result that
// is lost: the command was executed, its caller is told that nobody knows, and the
// same key gives the stored answer.
func TestFaultOutcomeUnknown(t *testing.T) { virtual.Test(t, testFaultOutcomeUnknown) }

func testFaultOutcomeUnknown(t *testing.T) {
	acts := newActing()
	c := newCluster(t, 1, acts.conf)
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	order := func(key string) *writv1.SubmitRequest {
		return command(t, "order", "a", key, &testingv1.Order{AmountMinor: 5, Currency: "EUR"})
	}
	if got := submit(t.Context(), cl, order("before")); got.code != codes.OK {
		t.Fatal(got)
	}
	// Entries of other shards may take the fault; nothing else proposes for long.
	var key string
	eventually(t, func(ctx context.Context) (answer, error) {
		c.arm(fault.AfterCommit, fault.Error)
		key = client.NewKey()
		got := submit(ctx, cl, order(key))
		if got.code == codes.OK || got.reason == "NOT_EXECUTED" {
			return got, errors.New("another entry took the fault")
		}
		if got.code != codes.Unavailable || got.reason != "OUTCOME_UNKNOWN" || !got.retry || got.replayed {
			t.Errorf("a lost result: %v", got)
		}
		return got, nil
	})
	c.arm(fault.AfterCommit, fault.None)
	if got := submit(t.Context(), cl, order(key)); got.code != codes.OK || !got.replayed {
		t.Errorf("the same key again: %v, want the stored answer", got)
	}
	out, err := cl.Outcome(t.Context(), &writv1.OutcomeRequest{Entity: &writv1.EntityRef{Kind: "order", Id: "a"}, IdempotencyKey: key, CommandType: "writ.testing.v1.Order"})
	if err != nil || out.GetState() != writv1.OutcomeResponse_EXECUTED {
		t.Errorf("outcome %v, %v; want EXECUTED", out, err)
	}
	c.audit()
}

// A node whose parent shard is sealed stays ready for as long as a split normally takes, but not if the children
// never come. The test is not parallel, because the fault point holds the splits of the whole process.
func TestFaultNodeWithoutTheChildrenOfASplitIsNotReady(t *testing.T) {
	virtual.Test(t, testFaultNodeWithoutTheChildrenOfASplitIsNotReady)
}

func testFaultNodeWithoutTheChildrenOfASplitIsNotReady(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Shards = 1 })
	c.arm(fault.AfterSeal, fault.Hold)
	defer c.arm(fault.AfterSeal, fault.None)
	c.splitTo(2)
	admin := c.admin()
	st := eventually(t, func(ctx context.Context) (*nodev1.StatusResponse, error) {
		st, err := admin.Status(ctx, &nodev1.StatusRequest{})
		if len(st.GetChildren()) != 2 {
			return nil, fmt.Errorf("the status lists the children %v: %w", st.GetChildren(), err)
		}
		return st, nil
	})
	if child := st.GetChildren()[0]; child.GetState() != "missing" {
		t.Errorf("a child that does not exist has the status %v", child)
	}
	if st, err := admin.Status(t.Context(), &nodev1.StatusRequest{}); err != nil || !st.GetReady() {
		t.Errorf("the seal has made the node unready (%v)", err)
	}
	c.awaitPrecondition("n1", "replicas_complete", false)
	eventually(t, func(ctx context.Context) (*nodev1.StatusResponse, error) {
		st, err := admin.Status(ctx, &nodev1.StatusRequest{})
		if st.GetReady() {
			return nil, fmt.Errorf("the node is still ready with the children %v", st.GetChildren())
		}
		return st, err
	})
	c.arm(fault.AfterSeal, fault.None)
	c.awaitShards(2)
	c.awaitReady()
	c.awaitPrecondition("n1", "replicas_complete", true)
}
