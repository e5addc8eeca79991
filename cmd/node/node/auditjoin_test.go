package node_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/internal/tools/adminclient"
	recordv1 "writ/proto/writ/record/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

// sumMetric adds up a counter or a gauge over its labels and the nodes.
func (c *testCluster) sumMetric(name string) (sum float64) {
	c.t.Helper()
	for _, n := range c.nodes {
		families, err := n.Registry().Gather()
		noError(c.t, err)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == name {
					sum += m.GetCounter().GetValue() + m.GetGauge().GetValue()
				}
			}
		}
	}
	return sum
}

func TestAuditLooksUpOnlyLanesThatDiffer(t *testing.T) {
	virtual.Test(t, testAuditLooksUpOnlyLanesThatDiffer)
}

func testAuditLooksUpOnlyLanesThatDiffer(t *testing.T) {
	const senders, receivers = 40, 30
	c := newSecuredCluster(t, 3, func(cfg *node.Config) {
		cfg.Logger = slog.New(slog.DiscardHandler)
		cfg.Shards = 3
		cfg.AuditInterval = time.Hour
		k := entity.NewKind[*testingv1.Sum]("peer")
		entity.Handle(k, func(c *entity.Context, s *testingv1.Sum, _ *testingv1.Touch) (*testingv1.Sum, error) {
			for i := range receivers {
				c.Emit(entity.To("peer", fmt.Sprint("to", i)), &testingv1.Told{})
			}
			return s, nil
		})
		entity.On(k, func(*entity.Context, *testingv1.Sum, *testingv1.Told) error { return nil })
		cfg.Kinds = append(cfg.Kinds, k)
	})
	c.settle()
	<-time.After(5 * time.Second) // the background audit follows each election
	for i := range senders {
		noError(t, second(c.client().Submit(t.Context(), "peer", fmt.Sprint("from", i), "k", &testingv1.Touch{}, clientOptions())))
	}
	audit := func(phantoms uint64) *adminclient.AuditReport {
		t.Helper()
		lookups := -c.sumMetric("writ_audit_lane_lookups_total")
		checked := -c.sumMetric("writ_audit_lanes_checked_total")
		report, err := adminclient.Audit(t.Context(), c.admin(), time.Minute)
		noError(t, err)
		lookups += c.sumMetric("writ_audit_lane_lookups_total")
		checked += c.sumMetric("writ_audit_lanes_checked_total")
		if report.Phantoms != phantoms || report.Lost != 0 || checked != 2*senders*receivers || lookups > 3*float64(phantoms) {
			t.Errorf("after %v ends and %v lookups: %+v", checked, lookups, report)
		}
		return report
	}
	audit(0)

	ref := func(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: secured.Tenant, Kind: "peer", Id: id} }
	c.propose(entity.Ref{Tenant: secured.Tenant, Kind: "peer", ID: "to7"}, &recordv1.Record{Body: &recordv1.Record_Commit{Commit: &recordv1.Commit{
		Entity: ref("to7"), BaseVersion: senders, Applied: []*recordv1.AppliedMark{{Source: ref("from3"), Epoch: 1, LaneSequence: 2}},
	}}})
	for _, joinSize := range []int{1 << 20, 1, 400} { // a small join needs several scans
		for _, n := range c.nodes {
			n.SetJoinSize(joinSize)
		}
		if found := audit(1).Findings; !slices.ContainsFunc(found, func(f string) bool { return strings.Contains(f, `peer/"from3" → peer/"to7"`) }) {
			t.Errorf("the audit has found %q", found)
		}
	}
}
