package nodetest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"writ/actors/entity"
	"writ/base/model"
	"writ/base/testutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding/shardmap"
)

// Counts holds the totals of an audit over all shards.
type Counts struct {
	// Effects is the number of commands whose outcome was committed under an idempotency key, including the
	// commands that timers sent.
	Effects uint64
	// Applied is the number of events that their destinations have applied.
	Applied uint64
}

// Quiesce waits until every event has been applied. If a lane is parked, the test fails with the lane's
// reason.
func (c *Cluster) Quiesce() {
	c.tb.Helper()
	c.quiesced()
}

// Audit waits for all events and then audits the cluster. The test fails unless each key has one effect, the
// applied events match the emitted ones, and the replicas on all running nodes are equal.
func (c *Cluster) Audit() Counts {
	c.tb.Helper()
	report := c.quiesced()
	for _, finding := range report.Findings {
		c.tb.Errorf("audit: %s", finding)
	}
	if !report.Healthy() && len(report.Findings) == 0 {
		c.tb.Errorf("audit: %+v", report)
	}
	return Counts{Effects: report.Effects, Applied: report.Applied}
}

// Leader returns the name of the running node that leads the shard of the given entity, in the tenant
// of [Cluster.Client]. Kill that node to test a failover.
func (c *Cluster) Leader(of entity.Address) (name string) {
	c.tb.Helper()
	c.eventually(c.credentials.AuditToken, func(ctx context.Context, admin nodev1.AdminServiceClient) error {
		status, err := admin.Status(ctx, &nodev1.StatusRequest{})
		if err = cmp.Or(err, adminclient.KnowsShards(status)); err != nil {
			return err
		}
		shards, err := shardmap.Of(status.GetMeta())
		if err != nil {
			return err
		}
		ref := entity.Ref{Tenant: cmp.Or(c.credentials.Tenant, "default"), Kind: of.Kind, ID: of.ID}
		name = adminclient.ShardOf(status, shards.Locate(ref)).GetLeader()
		if !slices.Contains(c.running(), name) {
			return fmt.Errorf("%s %q has no leader", of.Kind, of.ID)
		}
		return nil
	})
	return name
}

// quiesced waits until all events are acknowledged, and returns an audit of the cluster.
func (c *Cluster) quiesced() (report *adminclient.AuditReport) {
	c.tb.Helper()
	c.eventually(c.credentials.AuditToken, func(ctx context.Context, admin nodev1.AdminServiceClient) (err error) {
		c.tb.Helper()
		if err := c.drained(ctx, admin); err != nil {
			return err
		}
		// Do not let the audit wait, because it would also wait for the nodes that the test has killed.
		if report, err = adminclient.Audit(ctx, admin, 0); err != nil || !report.Healthy() {
			return err
		}
		for _, name := range c.running() {
			if slices.Contains(report.Unreachable, name) {
				return fmt.Errorf("the replicas on node %s could not be compared", name)
			}
		}
		if t := report.Totals; report.OutboxPending > 0 || t != nil && t.Acknowledged != t.Emitted {
			return errors.New("events are still being emitted")
		}
		return nil
	})
	return report
}

// drained returns an error that names a lane with undelivered events, if there is one.
func (c *Cluster) drained(ctx context.Context, admin nodev1.AdminServiceClient) error {
	c.tb.Helper()
	var waiting error
	err := adminclient.EachLane(ctx, admin, &nodev1.ListLanesRequest{}, func(l adminclient.Lane) error {
		name := fmt.Sprintf("the lane from %v to %v", model.RefOf(l.Info.GetSource()), model.RefOf(l.Info.GetDestination()))
		if l.Info.GetLane().GetStatus() == recordv1.Lane_PARKED {
			c.tb.Fatalf("%s is parked: %s", name, l.Info.GetLane().GetReason())
		}
		waiting = fmt.Errorf("events wait in %s: %s", name, cmp.Or(l.Reason(), "they are in flight"))
		return nil
	})
	return cmp.Or(err, waiting)
}

// eventually calls try with the admin client of a running node until it succeeds. It polls because the admin
// API has no stream to wait on.
func (c *Cluster) eventually(token string, try func(context.Context, nodev1.AdminServiceClient) error) {
	c.tb.Helper()
	running := c.running()
	if 2*len(running) <= len(c.names) {
		c.tb.Fatalf("%d of %d nodes run: restart a majority first", len(running), len(c.names))
	}
	cluster := adminclient.NewCluster(adminclient.Config{Addresses: []string{c.Addresses(running[0]).GRPC}, TLS: c.credentials.TLS, Token: token})
	defer cluster.Close()
	admin := cluster.Admin()
	testutil.WaitFor(c.tb, func(ctx context.Context) (struct{}, error) {
		c.tb.Helper()
		return struct{}{}, try(ctx, admin)
	})
}
