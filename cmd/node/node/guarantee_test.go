package node_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/model"
	"writ/base/testutil"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// guarantee is what a node says.
func (c *testCluster) guarantee(ctx context.Context, name string) (*writv1.Guarantee, error) {
	return writv1.NewGuaranteeServiceClient(c.dial(name)).Get(ctx, &writv1.GetGuaranteeRequest{})
}

// soon allows 15 s on an idle machine, and a minute otherwise.
func soon(t *testing.T, what string, took time.Duration) {
	t.Helper()
	limit := time.Minute
	if testutil.Timed() {
		limit = 15 * time.Second
	}
	if took > limit {
		t.Errorf("%s took %v", what, took)
	}
}

// awaitPrecondition waits until the API and the metric of a node say that a
// precondition is met, or not met.
func (c *testCluster) awaitPrecondition(name, precondition string, met bool) *writv1.Guarantee {
	c.t.Helper()
	began := time.Now()
	g := eventually(c.t, func(ctx context.Context) (*writv1.Guarantee, error) {
		g, err := c.guarantee(ctx, name)
		if err != nil {
			return nil, err
		}
		for _, pre := range g.GetPreconditions() {
			if pre.GetName() != precondition || pre.GetMet() != met || pre.GetUnknown() {
				continue
			}
			want := fmt.Sprintf("writ_guarantee_precondition_met{precondition=%q} %d", precondition, map[bool]int{true: 1}[met])
			var told strings.Builder
			for node := range c.nodes { // each tells what it sees itself
				told.WriteString(c.metrics(ctx, node))
			}
			if !strings.Contains(told.String(), want) {
				return nil, fmt.Errorf("no metric says %s", want)
			}
			return g, nil
		}
		return nil, fmt.Errorf("%s is not %v: %v", precondition, met, g.GetPreconditions())
	})
	soon(c.t, fmt.Sprintf("%s: to become %v", precondition, met), time.Since(began))
	for _, clause := range g.GetClauses() {
		if !met && clause.GetHeld() && strings.Contains(strings.Join(clause.GetViolated(), " "), precondition) {
			c.t.Errorf("clause %s is held though %s is violated", clause.GetName(), precondition)
		}
	}
	if !met && g.GetHeld() {
		c.t.Errorf("the guarantee is held though %s is violated", precondition)
	}
	return g
}

func TestGuaranteeStatesFiveClauses(t *testing.T) { virtual.Test(t, testGuaranteeStatesFiveClauses) }

func testGuaranteeStatesFiveClauses(t *testing.T) {
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { newActing().conf(cfg); cfg.AuditInterval = 100 * time.Millisecond })
	if _, err := c.client().Submit(t.Context(), "account", "a", "k", eur(1), clientOptions()); err != nil {
		t.Fatal(err)
	}
	g := eventually(t, func(ctx context.Context) (*writv1.Guarantee, error) {
		g, err := c.guarantee(ctx, "n2")
		if err == nil && (!g.GetHeld() || len(g.GetNodes()) != 3 || !strings.Contains(fmt.Sprint(g.GetClauses()[0].GetEvidence()), "effects 1, keys 1")) {
			err = fmt.Errorf("not held, or not recounted: %v", g)
		}
		return g, err
	})
	var names []string
	for _, clause := range g.GetClauses() {
		names = append(names, clause.GetName())
		if !clause.GetHeld() || clause.GetSince().AsTime().After(time.Now()) || clause.GetPromise() == "" || len(clause.GetEvidence()) == 0 {
			t.Errorf("clause %v", clause)
		}
	}
	if strings.Join(names, " ") != "scope window replay degradation boundary" {
		t.Errorf("clauses %v", names)
	}
	contract := g.GetContract()
	if contract.GetWindow().AsDuration() != 24*time.Hour || contract.GetRetryHorizon().AsDuration() != shortWindow ||
		contract.GetWindowByKind()["brief"].AsDuration() != shortWindow || contract.GetReplication() != 3 {
		t.Errorf("contract %v", contract)
	}
}

// TestBrokenPreconditionsShow covers that breaking each precondition that can be
// broken from outside flips the API and the metric, and that fixing it flips
// them back.
func TestBrokenPreconditionsShow(t *testing.T) { virtual.Test(t, testBrokenPreconditionsShow) }

func testBrokenPreconditionsShow(t *testing.T) {
	c := newSecuredCluster(t, 3, func(cfg *node.Config) {
		newActing().conf(cfg)
		cfg.AuditInterval = 100 * time.Millisecond
		if cfg.ID == "n1" {
			cfg.Window = 24 * time.Hour
		}
	})
	c.awaitPrecondition("n1", "replicas_complete", true)
	c.settle()

	// The contract goes away from what n1 was given.
	admin := c.admin()
	set := func(req *nodev1.SetContractRequest) error { return second(admin.SetContract(t.Context(), req)) }
	noError(t, set(&nodev1.SetContractRequest{Window: new(int64(time.Hour)), WindowByKind: map[string]int64{"account": int64(2 * time.Hour)}}))
	c.awaitPrecondition("n2", "window_agreed", false)
	eventually(t, func(ctx context.Context) (*writv1.Guarantee, error) { // n2 may hear of it later than n1
		g, err := c.guarantee(ctx, "n2")
		if got := g.GetContract(); err == nil && (got.GetWindow().AsDuration() != time.Hour || got.GetWindowByKind()["account"].AsDuration() != 2*time.Hour) {
			err = fmt.Errorf("contract %v", got)
		}
		return g, err
	})
	for name, bad := range map[string]*nodev1.SetContractRequest{
		"window below the horizon":   {Window: new(int64(time.Second))},
		"horizon above a kind's own": {RetryHorizon: new(int64(time.Minute))},
		"unknown kind":               {WindowByKind: map[string]int64{"nothing": int64(time.Hour)}},
		"no horizon":                 {RetryHorizon: new(int64(0))},
		"negative horizon":           {RetryHorizon: new(int64(-5))},
		"negative window of a kind":  {WindowByKind: map[string]int64{"account": -int64(time.Hour)}},
		"window without an end":      {Window: new(int64(math.MaxInt64))},
		"kind below the horizon":     {WindowByKind: map[string]int64{"account": int64(time.Second)}},
	} {
		if err := set(bad); status.Code(err) != codes.InvalidArgument {
			t.Errorf("%s: %v, want INVALID", name, err)
		}
	}
	noError(t, set(&nodev1.SetContractRequest{Window: new(int64(24 * time.Hour)), WindowByKind: map[string]int64{"account": 0}}))
	c.awaitPrecondition("n2", "window_agreed", true)

	c.phantom()
	g := c.awaitPrecondition("n2", "lanes_agree", false)
	if !strings.Contains(g.String(), "phantom: lane") {
		t.Errorf("no reason: %v", g)
	}

	c.stopNodes("n3")
	c.awaitPrecondition("n1", "replicas_complete", false)
	eventually(t, func(ctx context.Context) (bool, error) { // new leaders know what n3 knew of its shards
		g, err := c.guarantee(ctx, "n1")
		for _, clause := range g.GetClauses() {
			degraded := clause.GetName() == "degradation"
			if haunted := clause.GetName() == "boundary"; !haunted && clause.GetHeld() == degraded ||
				degraded && !slices.Contains(clause.GetEvidence(), "n3: no answer") {
				err = errors.Join(err, fmt.Errorf("without n3: %v", clause))
			}
		}
		return true, err
	})
	c.stopNodes("n2")
	c.awaitPrecondition("n1", "leaders_known", false)
	g = c.awaitPrecondition("n1", "meta_group", false)
	if strings.Join(g.GetSilent(), " ") != "n2 n3" {
		t.Errorf("silent nodes %v", g.GetSilent())
	}
}

// phantom commits an applied mark that no source has a row for, as a fault in
// storage or code would, and waits until it is counted and listed.
func (c *testCluster) phantom() {
	c.t.Helper()
	destination := model.Ref{Tenant: c.credentials.Tenant(), Kind: "actor", ID: "haunted"}
	shard := c.propose(destination, c.haunt(1))
	eventually(c.t, func(ctx context.Context) (string, error) {
		_, leader := c.leader(destination.Kind, destination.ID)
		c.nodes[leader].Recount(ctx)
		text := c.metrics(ctx, leader)
		for _, want := range []string{"writ_idempotency_phantom_effect_total 1\n", `writ_audit_findings{finding="phantom"} 1`, `writ_audit_findings_total{finding="phantom"} 1`} {
			if !strings.Contains(text, want) {
				return "", fmt.Errorf("no %s in the metrics of %s", want, leader)
			}
		}
		return text, nil
	})
	res, err := c.admin().AuditFindings(c.t.Context(), &nodev1.AuditFindingsRequest{Shard: shard})
	if err != nil || len(res.GetFindings()) == 0 || !strings.Contains(res.GetFindings()[0], "applied up to 1, but only 0 events were numbered") {
		c.t.Errorf("findings %v, %v", res, err)
	}
}

// propose puts a record into the log of an entity's shard, whoever leads it.
func (c *testCluster) propose(ref model.Ref, rec *recordv1.Record) (shard uint32) {
	c.t.Helper()
	return eventually(c.t, func(ctx context.Context) (uint32, error) {
		shard, leader := c.leader(ref.Kind, ref.ID)
		err := c.nodes[leader].Propose(ctx, shard, rec)
		if model.ReasonOf(err) == model.OutcomeUnknown {
			return shard, nil // once more might be twice; what comes of it is awaited
		}
		return shard, err
	})
}

// TestLostEventIsFound covers the other half: rows confirmed at the source that the
// destination has never applied.
func TestLostEventIsFound(t *testing.T) { virtual.Test(t, testLostEventIsFound) }

func testLostEventIsFound(t *testing.T) {
	c := newCluster(t, 1, func(cfg *node.Config) { newActing().conf(cfg); cfg.AuditInterval = 100 * time.Millisecond })
	cl := writv1.NewEntityServiceClient(c.dial("n1"))
	req := command(t, "actor", "a", "k", &testingv1.Act{What: "emit", ToKind: "actor", ToId: "b", Text: "no"}) // refused by b
	if got := submit(t.Context(), cl, req); got.code != codes.OK {
		t.Fatal(got)
	}
	ref := func(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "default", Kind: "actor", Id: id} }
	explained, err := c.admin().Inspect(t.Context(), &nodev1.InspectRequest{Entity: ref("a"), Key: []byte("k")})
	if err != nil || explained.GetKey().GetOutcome().GetDecision() != recordv1.Outcome_EXECUTED || len(explained.GetOutgoing()) != 1 || len(explained.GetOutgoing()[0].GetRows()) != 1 {
		t.Errorf("inspection %v, %v", explained, err)
	}
	rec := &recordv1.Record{Body: &recordv1.Record_Lane{Lane: &recordv1.LaneUpdate{Source: ref("a"), Destination: ref("b"), Change: &recordv1.LaneUpdate_Confirm{Confirm: 1}}}}
	c.propose(model.Ref{Tenant: "default", Kind: "actor", ID: "a"}, rec)
	g := c.awaitPrecondition("n1", "lanes_agree", false)
	if !strings.Contains(g.String(), "lost: lane") {
		t.Errorf("no reason: %v", g)
	}
	if got := c.orderAudit("a"); got.GetLost() != 1 || got.GetPhantoms() != 0 || len(got.GetFindings()) != 1 {
		t.Errorf("an ordered audit finds %v", got)
	}
}

// TestOtherSettingsGoOn covers that a node whose settings are not the cluster's stays
// up and follows the cluster, and that the guarantee tells the difference.
func TestOtherSettingsGoOn(t *testing.T) { virtual.Test(t, testOtherSettingsGoOn) }

func testOtherSettingsGoOn(t *testing.T) {
	window := time.Duration(0)
	c := newCluster(t, 1, func(cfg *node.Config) { cfg.Window = window })
	for _, w := range []time.Duration{0, 24 * time.Hour} { // followed, and given as it is
		c.stop()
		window = w
		c.start()
		c.awaitPrecondition("n1", "window_agreed", true)
	}
	c.stop()
	window = 12 * time.Hour
	c.start()
	g := c.awaitPrecondition("n1", "window_agreed", false)
	if text := g.String(); g.GetContract().GetWindow().AsDuration() != 24*time.Hour || !strings.Contains(text, "--window 12h0m0s") || !strings.Contains(text, "writ contract set --window") {
		t.Errorf("guarantee %v", g)
	}
}
