// Package deploycheck compares new kinds with a running cluster. A node judges the apps of "writ deploy". For
// "writ check", the package reads the cluster's data itself, because only the new binary has its kinds.
package deploycheck

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/apps/saga"
	"writ/actors/apps/schema"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/services/jobs"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// patience is how long reading is retried while a shard or the meta group has no leader.
	patience   = time.Minute
	retryPause = 500 * time.Millisecond
)

// Retry calls read until it succeeds, fails for a reason that neither an election nor the loss of a node
// explains, or has failed for a minute.
func Retry[T any](ctx context.Context, read func() (T, error)) (T, error) {
	var failingSince time.Time
	for {
		res, err := read()
		if code := status.Code(err); code != codes.Unavailable && code != codes.ResourceExhausted && code != codes.Aborted && !adminclient.Unreachable(err) {
			return res, err
		}
		if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if time.Since(failingSince) >= patience || !syncutil.Sleep(ctx, retryPause) {
			return res, err
		}
	}
}

// Read gets the history of a cluster's schemas, and its timers, waiting events, sagas and unfinished jobs. Unless
// skipCount is set, it also counts the stored data, which requires reading every entity.
func Read(ctx context.Context, cluster *adminclient.Cluster, skipCount bool) (*schema.Cluster, error) {
	c, err := Retry(ctx, func() (*schema.Cluster, error) {
		c, err := readHistory(ctx, cluster)
		if err == nil {
			err = readWaiting(ctx, c, cluster)
		}
		if denied(err) && c != nil {
			c.Uncounted, err = `the token lacks the permission "view", so timers, waiting events, sagas and jobs were not checked either`, nil
			c.SagasUnread = true
		}
		return c, err
	})
	if err == nil && !skipCount {
		c.CheckValues = func(descriptors []byte, kinds []string) (*nodev1.BadValues, string, error) {
			return CheckValues(ctx, cluster, descriptors, kinds)
		}
	}
	if err != nil || c.Uncounted != "" {
		return c, err
	}
	c.Uncounted = schema.CountSkipped
	if skipCount {
		return c, nil
	}
	return c, count(ctx, c, nodev1.NewTenantServiceClient(cluster.Conn(adminclient.HasShards)))
}

func denied(err error) bool {
	return adminclient.ReasonOf(status.Convert(err)) == string(model.Denied)
}

// readHistory returns a cluster that has only its history.
func readHistory(ctx context.Context, cluster *adminclient.Cluster) (*schema.Cluster, error) {
	res, err := Admin(cluster).GetSchemaHistory(ctx, &nodev1.GetSchemaHistoryRequest{Current: true})
	if err != nil {
		return nil, err
	}
	return &schema.Cluster{History: schema.Load(res.GetHistory()), Format: res.GetFormat()}, nil
}

// count counts the cluster's stored data. If the nodes cannot count, it stores the reason in c.Uncounted.
func count(ctx context.Context, c *schema.Cluster, tenants nodev1.TenantServiceClient) error {
	res, err := Retry(ctx, func() (*nodev1.CountStoredResponse, error) {
		return tenants.CountStored(ctx, &nodev1.CountStoredRequest{})
	})
	switch st := status.Convert(err); {
	case err == nil:
		c.Stored, c.Uncounted = res.GetKinds(), ""
	case adminclient.ReasonOf(st) == string(model.Invalid):
		c.Uncounted = adminclient.Readable(err).Error()
	default:
		return err
	}
	return nil
}

// readWaiting reads the contract, and the timers, events, sagas and jobs that wait for a handler.
func readWaiting(ctx context.Context, c *schema.Cluster, cluster *adminclient.Cluster) error {
	admin := cluster.Admin()
	res, err := admin.Status(ctx, &nodev1.StatusRequest{})
	if err != nil {
		return err
	}
	c.Contract = res.GetMeta().GetContract()
	if err := readJobs(ctx, c, nodev1.NewJobServiceClient(cluster.Conn(adminclient.HasShards))); err != nil {
		return err
	}
	open, err := adminclient.Sagas(ctx, admin, &nodev1.ListSagasRequest{States: saga.OpenStates(), Count: true})
	if err != nil {
		return err
	}
	c.Sagas = open.GetCounts()
	return adminclient.EachShard(ctx, admin, func(shard uint32) error { return readShard(ctx, c, admin, shard) })
}

// readJobs adds the unfinished jobs that work on a kind.
func readJobs(ctx context.Context, c *schema.Cluster, service nodev1.JobServiceClient) error {
	listed, err := service.ListJobs(ctx, &nodev1.ListJobsRequest{}) // the first page has all that are unfinished
	if err != nil {
		return err
	}
	for _, job := range listed.GetJobs() {
		if jobs.Finished(job) || job.GetSpec().GetKind() == "" {
			continue
		}
		// The list has only the type of a job's command.
		whole, err := service.GetJob(ctx, &nodev1.GetJobRequest{Tenant: job.GetSpec().GetTenant(), Name: job.GetSpec().GetName()})
		switch {
		case denied(err):
			c.HiddenJobs++
			c.AddJob(job.GetSpec())
		case err != nil:
			return err
		default:
			c.AddJob(whole.GetJob().GetSpec())
		}
	}
	return nil
}

// readShard counts a shard's timers and waiting events.
func readShard(ctx context.Context, c *schema.Cluster, admin nodev1.AdminServiceClient, shard uint32) error {
	timers, err := adminclient.Timers(ctx, admin, &nodev1.ListTimersRequest{Shard: shard, Count: true})
	if err != nil {
		return err
	}
	events, err := adminclient.Outbox(ctx, admin, &nodev1.ListOutboxRequest{Shard: shard, Limit: adminclient.MaxListed})
	if err != nil {
		return err
	}
	if len(events) == adminclient.MaxListed {
		c.ListedPerShard = len(events)
	}
	c.AddWaiting(timers, events)
	return nil
}
