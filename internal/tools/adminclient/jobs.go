package adminclient

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"writ/base/syncutil"
	"writ/internal/services/jobs"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// jobPoll is the interval at which a job's progress is read, and at which a failed call is repeated.
	jobPoll = 500 * time.Millisecond
	// jobPatience is how long a failing call to the job service is retried. jobTimeout limits one attempt.
	jobPatience = time.Minute
	jobTimeout  = 30 * time.Second
)

// Jobs starts, changes and shows batch jobs. All its calls are safe to repeat, so it retries them during a
// failover. In a request, an empty tenant means the token's own.
type Jobs struct{ service nodev1.JobServiceClient }

// Jobs returns the client for batch jobs.
func (c *Cluster) Jobs() Jobs { return Jobs{nodev1.NewJobServiceClient(jobsConn{c.Conn(HasShards)})} }

// jobsConn sends a retry to another node if one finds no leader, because that node may be cut off.
type jobsConn struct{ *Conn }

func (c jobsConn) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	err := c.Conn.Invoke(ctx, method, req, reply, opts...)
	if leaderless(err) {
		c.passOver()
	}
	return err
}

// Start creates a job, or returns the existing one with the same name and specification.
func (j Jobs) Start(ctx context.Context, req *nodev1.StartJobRequest) (*nodev1.Job, error) {
	res, inDoubt, err := changeJobs(ctx, func(ctx context.Context) (*nodev1.StartJobResponse, error) {
		return j.service.StartJob(ctx, req)
	})
	if err != nil && inDoubt { // an earlier attempt may have started the job, whatever the last error says
		return nil, WithText(ErrUnknown, fmt.Sprintf("the job may have started: repeat the request with the name %s (%s)",
			req.GetSpec().GetName(), status.Convert(err).Message()))
	}
	return res.GetJob(), err
}

// PlanChange plans to pause, resume, cancel, retry or forget a job, or to change its rate. A dry run returns the job as it is.
func (j Jobs) PlanChange(req *nodev1.ChangeJobRequest) Operation[*nodev1.Job] {
	return func(ctx context.Context, dryRun bool) (*nodev1.Job, error) {
		if !dryRun {
			res, inDoubt, err := changeJobs(ctx, func(ctx context.Context) (*nodev1.ChangeJobResponse, error) { return j.service.ChangeJob(ctx, req) })
			return res.GetJob(), withDoubt(err, inDoubt)
		}
		job, err := j.Get(ctx, req.GetTenant(), req.GetName())
		if reason, message := jobs.Refusal(job, req.GetAction()); err == nil && reason != "" {
			err = errors.New(message)
		}
		return job, err
	}
}

// Get returns one job with its problems.
func (j Jobs) Get(ctx context.Context, tenant, name string) (*nodev1.Job, error) {
	res, err := retryJobCall(ctx, func(ctx context.Context) (*nodev1.GetJobResponse, error) {
		return j.service.GetJob(ctx, &nodev1.GetJobRequest{Tenant: tenant, Name: name})
	})
	return res.GetJob(), err
}

// List returns the jobs of all tenants, newest first.
func (j Jobs) List(ctx context.Context) (*nodev1.ListJobsResponse, error) {
	all := &nodev1.ListJobsResponse{}
	for req := new(nodev1.ListJobsRequest); ; {
		page, err := retryJobCall(ctx, func(ctx context.Context) (*nodev1.ListJobsResponse, error) { return j.service.ListJobs(ctx, req) })
		if err != nil {
			return nil, err
		}
		all.Jobs = append(all.Jobs, page.GetJobs()...)
		req.Skip = page.GetNext()
		if req.GetSkip() == 0 {
			break
		}
	}
	slices.SortStableFunc(all.GetJobs(), jobs.NewestFirst)
	all.Jobs = slices.CompactFunc(all.GetJobs(), func(a, b *nodev1.Job) bool { return proto.Equal(a.GetSpec(), b.GetSpec()) }) // a new job shifts the pages
	return all, nil
}

// Failures calls yield for each entity whose outcome in a job is failed or unknown.
func (j Jobs) Failures(ctx context.Context, tenant, name string, yield func(*nodev1.JobProblem) error) error {
	for req := (&nodev1.ListJobFailuresRequest{Tenant: tenant, Name: name}); ; {
		page, err := retryJobCall(ctx, func(ctx context.Context) (*nodev1.ListJobFailuresResponse, error) {
			return j.service.ListJobFailures(ctx, req)
		})
		for _, p := range page.GetFailures() {
			if err := yield(p); err != nil {
				return err
			}
		}
		req.Page = page.GetNext()
		if req.GetPage() == 0 {
			return err
		}
	}
}

// RemoveTenant starts the job that deletes a tenant's entities, or returns the one that is running.
func (j Jobs) RemoveTenant(ctx context.Context, req *nodev1.RemoveTenantRequest) (*nodev1.Job, error) {
	// No timeout, because a cluster that cannot store such a job deletes the entities within the call.
	res, inDoubt, err := changeJobs(ctx, func(context.Context) (*nodev1.RemoveTenantResponse, error) { return j.service.RemoveTenant(ctx, req) })
	return res.GetJob(), withDoubt(err, inDoubt && !req.GetDryRun())
}

// Follow reports a job's progress until the job has ended or is paused, and returns its last known state.
func (j Jobs) Follow(ctx context.Context, job *nodev1.Job, report func(*nodev1.Job)) (*nodev1.Job, error) {
	for !jobs.Finished(job) && job.GetState() != nodev1.Job_PAUSED {
		report(job)
		if !syncutil.Sleep(ctx, jobPoll) {
			return job, ctx.Err()
		}
		next, err := j.Get(ctx, job.GetSpec().GetTenant(), job.GetSpec().GetName())
		if err != nil {
			return job, err
		}
		job = next
	}
	return job, nil
}

// JobHandled returns the number of a job's entities that have an outcome.
func JobHandled(job *nodev1.Job) uint64 {
	c := job.GetCounts()
	return c.GetExecuted() + c.GetSkipped() + c.GetRejected() + c.GetFailed() + c.GetUnknown()
}

// changeJobs is like retryJobCall, and also reports whether a failed attempt may have taken effect.
func changeJobs[Res any](ctx context.Context, call func(context.Context) (*Res, error)) (res *Res, inDoubt bool, err error) {
	res, err = retryJobCall(ctx, func(ctx context.Context) (*Res, error) {
		res, err := call(ctx)
		inDoubt = inDoubt || jobCallMayPass(err) || status.Code(err) == codes.Canceled
		return res, err
	})
	return res, inDoubt, err
}

func retryJobCall[Res any](ctx context.Context, call func(context.Context) (*Res, error)) (*Res, error) {
	return backoff.Retry(ctx, func() (*Res, error) {
		attempt, cancel := context.WithTimeout(ctx, jobTimeout)
		defer cancel()
		res, err := call(attempt)
		if err != nil && !jobCallMayPass(err) {
			err = backoff.Permanent(err)
		}
		return res, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(jobPoll)), backoff.WithMaxElapsedTime(jobPatience))
}

// jobCallMayPass reports whether err is transient or leaves the call's outcome unknown, so that the call
// should be retried.
func jobCallMayPass(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Aborted, codes.Unknown}, status.Code(err))
}
