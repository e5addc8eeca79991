package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/virtual"
)

// TestExplainWhatIsConfirmed covers that a transfer is explained to its end, over
// the receiver to the statement, when no row of it is left anywhere.
func TestExplainWhatIsConfirmed(t *testing.T) { virtual.Test(t, testExplainWhatIsConfirmed) }

func testExplainWhatIsConfirmed(t *testing.T) {
	n := startNode(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	at := clusterAt(t, n.Addresses().GRPC)
	cl, err := at.Client()
	noError(t, err)
	admin := at.Admin()
	if _, err := cl.Submit(ctx, "account", "alice", "open", &accountv1.Deposit{AmountMinor: 9, Currency: "EUR"}, client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	// More sources than an inspection of the statement shows: its own lanes are all there.
	errs := make(chan error, 100)
	for i := range cap(errs) {
		go func() {
			_, err := cl.Submit(ctx, "account", fmt.Sprint("other", i), "open", &accountv1.Deposit{AmountMinor: 9, Currency: "EUR"}, client.SubmitOptions{})
			errs <- err
		}()
	}
	for range cap(errs) {
		noError(t, <-errs)
	}
	if _, err := cl.Submit(ctx, "account", "alice", "pay", &accountv1.Transfer{To: "bob", AmountMinor: 4, Currency: "EUR"}, client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	explain := func(c explainCommand) string {
		t.Helper()
		c.Tenant = "default"
		var out strings.Builder
		c.cluster = clusterAt(t)
		noError(t, c.Run(ctx, streams{out: &out}, admin))
		return out.String()
	}
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for _, id := range []string{"alice", "bob", "alice"} { // and what comes back to alice
		for pendingOf(ctx, t, admin, id) > 0 {
			<-tick.C
		}
	}
	statement := &nodev1.InspectRequest{Entity: &recordv1.Ref{Tenant: "default", Kind: "statement", Id: "all"}}
	for seen := new(nodev1.InspectResponse); !seen.GetCutIncoming(); <-tick.C {
		if seen, err = admin.Inspect(ctx, statement); err != nil || seen.GetCut() {
			t.Fatal(err, seen.GetCut())
		}
	}
	text := explain(explainCommand{Entity: "account/alice", Key: "pay"})
	for _, want := range []string{
		"Transfer was executed once", "It emitted 2 events.",
		"Position 1 in its lane to account/bob: applied once and acknowledged; the destination has applied the lane up to position 1.",
		"account/bob has emitted 1 event to account/alice: all acknowledged.",
		"account/bob has emitted 1 event to statement/all: all acknowledged.",
		"Position 2 in its lane to statement/all: applied once and acknowledged; the destination has applied the lane up to position 2.",
		"account/alice has emitted 2 events to statement/all: all acknowledged.",
		"Nothing waits downstream: everything that it caused has been applied.",
		"It was not traced",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("nothing says %q in:\n%s", want, text)
		}
	}
	if text := explain(explainCommand{Entity: "account/alice", Key: "open"}); !strings.Contains(text, "It emitted 1 event.") || !strings.Contains(text, "Position 1 in its lane to statement/all") {
		t.Errorf("the first command:\n%s", text)
	}
	t.Log(text)
}

// pendingOf are the events of an account that are not confirmed.
func pendingOf(ctx context.Context, t *testing.T, admin nodev1.AdminServiceClient, id string) (n uint64) {
	t.Helper()
	seen, err := admin.Inspect(ctx, &nodev1.InspectRequest{Entity: ref(id)})
	noError(t, err)
	for _, l := range seen.GetOutgoing() {
		n += l.GetLane().GetNumbered() - l.GetLane().GetConfirmed()
	}
	return n
}
