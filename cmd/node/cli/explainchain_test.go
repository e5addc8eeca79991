package cli

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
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
		c.cluster, c.admin = clusterAt(t), admin
		noError(t, c.Run(ctx, streams{out: &out}))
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
		"Step 1: position 1 in the lane from account/alice to account/bob: applied once and acknowledged.",
		"Step 1: position 2 in the lane from account/alice to statement/all: applied once and acknowledged.",
		"Step 2: position 1 in the lane from account/bob to account/alice: applied once and acknowledged.",
		"Step 2: position 1 in the lane from account/bob to statement/all: applied once and acknowledged.",
		"Nothing waits downstream: everything that it caused has been applied.",
		"It was not traced",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("nothing says %q in:\n%s", want, text)
		}
	}
	if text := explain(explainCommand{Entity: "account/alice", Key: "open"}); !strings.Contains(text, "It emitted 1 event.") || !strings.Contains(text, "position 1 in the lane from account/alice to statement/all") || strings.Contains(text, "bob") {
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

// handWritten returns a saga of events: a cart asks shelf/tea, and then charges at the vendor. What says whether it
// defers its reply, waits for a timer before it charges, or makes the shelf hang until the channel is closed.
func handWritten(released <-chan struct{}) []entity.Definer {
	cart, shelf := entity.NewKind[*testingv1.Sum]("cart"), entity.NewKind[*testingv1.Sum]("shelf")
	entity.Handle(cart, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
		c.Emit(entity.To("shelf", "tea"), a)
		if a.GetWhat() == "deferred" {
			return nil, c.ReplyLater(time.Hour)
		}
		return s, nil
	})
	entity.On(shelf, func(c *entity.Context, _ *testingv1.Sum, a *testingv1.Act) error {
		if a.GetWhat() == "hang" {
			<-released
		}
		c.Emit(entity.To("cart", c.Source().ID), a)
		return nil
	})
	charge := func(c *entity.Context) {
		c.EmitWithKey(entity.To("vendor", c.ID()), &testingv1.Told{}, "charge/"+c.ID())
	}
	entity.On(cart, func(c *entity.Context, _ *testingv1.Sum, a *testingv1.Act) error {
		if a.GetWhat() == "timer" {
			c.SetTimer("charge", entity.Timer{After: time.Minute, Command: &testingv1.Touch{}})
		} else {
			charge(c)
		}
		return nil
	})
	entity.Handle(cart, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
		charge(c)
		return s, nil
	})
	return []entity.Definer{cart, shelf}
}

func TestExplainFollowsOnlyItsOwnEffects(t *testing.T) {
	virtual.Test(t, testExplainFollowsOnlyItsOwnEffects)
}

func testExplainFollowsOnlyItsOwnEffects(t *testing.T) {
	released := make(chan struct{})
	defer close(released)
	r := newSagaRig(t, 1, func() []entity.Definer { return handWritten(released) })
	var others strings.Builder
	for i := range 120 { // more than an inspection of the shelf shows, and all accepted at the same time
		fmt.Fprintf(&others, `{"kind": "cart", "id": "a%d", "key": "k", "command": {"@type": "writ.testing.v1.Act"}}`+"\n", i)
	}
	r.vendor.statuses.Store("charge/a98", http.StatusTooManyRequests)
	r.writ(0, "submit "+issuedNow()+" --file "+r.file(others.String()))
	buy := func(id, what string) {
		r.vendor.statuses.Store("charge/"+id, http.StatusTooManyRequests)
		r.cli(t, strings.Fields(fmt.Sprintf(`submit --entity cart/%s --key k --command Act --timeout 1s --data {"what":%q}`, id, what))...)
	}
	explains := func(id string, inOrder ...string) {
		t.Helper()
		text := r.await("explain --key k --entity cart/"+id, inOrder...)
		if strings.Count(text, "cart/") != strings.Count(text, "cart/"+id) || !slices.IsSortedFunc(inOrder, func(a, b string) int { return strings.Index(text, a) - strings.Index(text, b) }) {
			t.Errorf("it shows other carts, or its steps in another order:\n%s", text)
		}
	}
	for _, id := range []string{"plain", "deferred"} {
		buy(id, id)
		explains(id, "Step 1: position 1 in the lane from cart/", "Step 2: position 1 in the lane from shelf/tea", "Step 3: event 2 of cart/", "429", "1 event waits downstream.")
	}
	explains("a99", "Step 2", "to vendor/a99: applied once", "the receiver answered 200", "everything that it caused has been applied")
	buy("later", "timer")
	explains("later", `timer "charge" of cart/later`, "1 timer is still set")
	explains("later", "Step 3", "in its lane to vendor/later", "429")
	buy("hung", "hang")
	explains("hung", "The handler of shelf/tea hangs: it has been handling writ.testing.v1.Act for")
	r.writ(0, "explain --entity shelf/tea", "The handler of shelf/tea hangs")
}

// Both commands pass through the lane from hop/1 to hop/2, which remembers only the second.
func TestExplainLooksBeyondAReusedLane(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		r := newSagaRig(t, 1, func() []entity.Definer {
			k := entity.NewKind[*testingv1.Sum]("hop")
			entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, a *testingv1.Act) (*testingv1.Sum, error) {
				if a.GetToId() == "" {
					return nil, c.Reject(entity.NotFound, "NO_ROUTE", "")
				}
				c.Emit(entity.To("hop", "1"), a)
				return s, nil
			})
			entity.On(k, func(c *entity.Context, _ *testingv1.Sum, a *testingv1.Act) error {
				switch c.ID() {
				case "1":
					c.Emit(entity.To("hop", "2"), a)
				case "2":
					c.Emit(entity.To("hop", a.GetToId()), a)
					c.SetTimer(a.GetToId(), entity.Timer{After: time.Hour, Command: a})
				}
				return nil
			})
			return []entity.Definer{k}
		})
		for _, key := range []string{"a", "b"} {
			r.writ(0, fmt.Sprintf(`submit --entity hop/0 --key %s --command Act --data {"to_id":%[1]q}`, key))
			r.await("explain --entity hop/0 --key "+key, "1 timer is still set")
		}
		r.writ(0, "explain --entity hop/0 --key a", "Step 2: applied, but no record", "from hop/2 to hop/a: applied once", `timer "a" of hop/2`)
		r.await("submit --entity hop/0 --key c --command Act --data {}", "NO_ROUTE")
		r.writ(0, "explain --entity hop/0 --key c", "NO_ROUTE. The state")
	})
}
