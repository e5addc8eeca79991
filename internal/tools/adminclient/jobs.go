package adminclient

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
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

// PlanStart plans to create a job, and gives the specification a random name if it has none. If a job has the same name
// and specification, the result is that job. A dry run is a job too, which stores nothing.
func (j Jobs) PlanStart(spec *nodev1.JobSpec, rate uint32) Operation[*nodev1.Job] {
	req := &nodev1.StartJobRequest{Spec: spec, Rate: rate, GeneratedName: spec.GetName() == ""}
	spec.Name = cmp.Or(spec.GetName(), "job-"+strings.ToLower(rand.Text()[:10]))
	return func(ctx context.Context, dryRun bool) (*nodev1.Job, error) {
		spec.DryRun = dryRun
		res, inDoubt, err := callJobs(ctx, j.service.StartJob, req)
		if err != nil && inDoubt { // an earlier attempt may have started the job, whatever the last error says
			return nil, WithText(ErrUnknown, fmt.Sprintf("the job may have started: repeat the request with the name %s (%s)",
				spec.GetName(), status.Convert(err).Message()))
		}
		return res.GetJob(), err
	}
}

// PlanChange plans to pause, resume, cancel, retry or forget a job, or to change its rate. A dry run returns the job as it is.
func (j Jobs) PlanChange(req *nodev1.ChangeJobRequest) Operation[*nodev1.Job] {
	return func(ctx context.Context, dryRun bool) (*nodev1.Job, error) {
		if !dryRun {
			res, inDoubt, err := callJobs(ctx, j.service.ChangeJob, req)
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
	res, _, err := callJobs(ctx, j.service.GetJob, &nodev1.GetJobRequest{Tenant: tenant, Name: name})
	return res.GetJob(), err
}

// List returns the jobs of all tenants, newest first.
func (j Jobs) List(ctx context.Context) (*nodev1.ListJobsResponse, error) {
	all := &nodev1.ListJobsResponse{}
	for req := new(nodev1.ListJobsRequest); ; {
		page, _, err := callJobs(ctx, j.service.ListJobs, req)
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
		page, _, err := callJobs(ctx, j.service.ListJobFailures, req)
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

// callJobs repeats a call to the job service while it may yet pass. It also reports whether a failed attempt may have
// reached the service.
func callJobs[Req, Res any](ctx context.Context, send func(context.Context, *Req, ...grpc.CallOption) (*Res, error), req *Req) (res *Res, inDoubt bool, err error) {
	res, err = backoff.Retry(ctx, func() (*Res, error) {
		attempt, cancel := context.WithTimeout(ctx, jobTimeout)
		defer cancel()
		if _, scans := any(req).(*nodev1.RemoveTenantRequest); scans { // it first counts the tenant's entities
			attempt = ctx
		}
		res, err := send(attempt, req)
		inDoubt = inDoubt || jobCallMayPass(err) || status.Code(err) == codes.Canceled
		if err != nil && !jobCallMayPass(err) {
			err = backoff.Permanent(err)
		}
		return res, err
	}, backoff.WithBackOff(backoff.NewConstantBackOff(jobPoll)), backoff.WithMaxElapsedTime(jobPatience))
	return res, inDoubt, err
}

// jobCallMayPass reports whether err is transient or leaves the call's outcome unknown, so that the call
// should be retried.
func jobCallMayPass(err error) bool {
	return slices.Contains([]codes.Code{codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Aborted, codes.Unknown}, status.Code(err))
}
