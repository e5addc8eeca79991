package adminclient

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/api/auth"
	"writ/internal/services/jobs"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	droppedLanes = 32 // at once
	dropTimeout  = 30 * time.Second
	// holdDelay gives the other nodes time to learn of a paused destination.
	holdDelay  = time.Second
	dropReason = "its tenant is being removed"
)

// TenantRemoval is the admin operation that deletes all entities of a tenant.
type TenantRemoval struct {
	Tenant string
	// DropEvents skips the tenant's undelivered events instead of waiting for them.
	DropEvents bool
	// Follow waits for the job that deletes the entities, as [Jobs.Follow] does.
	Follow func(context.Context, *nodev1.Job) (*nodev1.Job, error)
	// Dropped learns how many events were skipped during that job, and why others were not.
	Dropped func(events uint64, err error)
}

// Permit returns an error unless a token may remove the tenant.
func (r TenantRemoval) Permit(id auth.Identity) error {
	err := id.AllowMethod(nodev1.JobService_RemoveTenant_FullMethodName, &nodev1.RemoveTenantRequest{Tenant: r.Tenant})
	if err == nil && r.DropEvents {
		return id.AllowMethod(nodev1.AdminService_ChangeLane_FullMethodName, nil)
	}
	return err
}

// Plan plans the removal. Its result is the last job, which in a dry run only counts the entities.
func (r TenantRemoval) Plan(c *Cluster) Operation[*nodev1.Job] {
	eventsWait := func(p *nodev1.JobProblem) bool { return p.GetReason() == jobs.EventsWaiting }
	return func(ctx context.Context, dryRun bool) (*nodev1.Job, error) {
		if r.DropEvents && !dryRun {
			// The removal cancels timers, so it must not start if its events could not be dropped.
			id, err := c.Identity(ctx)
			if err = cmp.Or(err, r.Permit(id)); err != nil {
				return nil, err
			}
		}
		for { // a job waits only a minute for events, and dropping many takes longer
			job, dropped, err := r.runJob(ctx, c, dryRun)
			if err != nil || dropped == 0 || !slices.ContainsFunc(job.GetProblems(), eventsWait) {
				return job, err
			}
		}
	}
}

// runJob starts the job, unless it is running, and follows it. Events are dropped only once it has started.
func (r TenantRemoval) runJob(ctx context.Context, c *Cluster, dryRun bool) (job *nodev1.Job, dropped uint64, err error) {
	req := &nodev1.RemoveTenantRequest{Tenant: r.Tenant, DryRun: dryRun, SkipsEvents: r.DropEvents}
	res, inDoubt, err := callJobs(ctx, c.Jobs().service.RemoveTenant, req)
	if err != nil || res.GetJob().GetState() == nodev1.Job_DONE {
		return res.GetJob(), 0, withDoubt(err, inDoubt && !dryRun)
	}
	if r.DropEvents && res.GetJob().GetState() == nodev1.Job_RUNNING {
		stop := r.keepDropping(ctx, c.Admin())
		defer func() { dropped = stop() }()
	}
	if job, err = r.Follow(ctx, res.GetJob()); err == nil {
		job.Remaining = res.GetJob().GetRemaining()
	}
	return job, 0, err
}

// keepDropping skips the tenant's events, and goes on skipping new ones until the returned function is called.
func (r TenantRemoval) keepDropping(ctx context.Context, admin nodev1.AdminServiceClient) (stop func() (dropped uint64)) {
	dropped, err := dropEvents(ctx, admin, r.Tenant)
	running, cancel := context.WithCancel(ctx)
	var dropping sync.WaitGroup
	dropping.Go(func() {
		for last := false; !last; {
			last = !syncutil.Sleep(running, time.Second)
			var more uint64
			more, err = dropEvents(ctx, admin, r.Tenant)
			dropped += more
		}
	})
	return func() uint64 {
		cancel()
		dropping.Wait()
		r.Dropped(dropped, err)
		return dropped
	}
}

// dropEvents skips the events of a tenant that are waiting now, and returns their number. Meanwhile it pauses
// their destinations for that tenant, because each skip restarts a lane. If a lane fails, the others go on.
func dropEvents(ctx context.Context, admin nodev1.AdminServiceClient, tenant string) (_ uint64, err error) {
	var dropped atomic.Uint64
	var lanes errgroup.Group
	lanes.SetLimit(droppedLanes)
	held := map[string]*nodev1.PausedDestination{}
	err = EachLane(ctx, admin, &nodev1.ListLanesRequest{Filter: &nodev1.LaneFilter{Tenant: tenant}}, func(l Lane) error {
		if kind := l.Info.GetDestination().GetKind(); held[kind] == nil && l.Waiting() > 0 {
			held[kind] = &nodev1.PausedDestination{Tenant: tenant, Kind: kind, Reason: dropReason}
			if _, err := hold(ctx, admin, held[kind], false); err != nil {
				return err
			}
			syncutil.Sleep(ctx, holdDelay)
		}
		lanes.Go(func() (err error) {
			before := l.Info.GetLane()
			for err == nil && l.Waiting() > 0 && l.Info.GetLane().GetConfirmed() < before.GetNumbered() {
				err = dropFirst(ctx, admin, &l)
			}
			dropped.Add(max(l.Info.GetLane().GetSkipped(), before.GetSkipped()) - before.GetSkipped())
			return err
		})
		return nil
	})
	err = cmp.Or(lanes.Wait(), err)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	for _, to := range held {
		_, failure := hold(ctx, admin, to, true)
		err = cmp.Or(err, failure)
	}
	return dropped.Load(), err
}

// hold pauses or resumes a destination, and returns all that are paused then.
func hold(ctx context.Context, admin nodev1.AdminServiceClient, to *nodev1.PausedDestination, resume bool) ([]*nodev1.PausedDestination, error) {
	res, err := admin.PauseDestination(ctx, &nodev1.PauseDestinationRequest{Destination: to, Resume: resume})
	if status.Code(err) == codes.InvalidArgument { // the kind is not defined, so nothing reaches it
		return nil, nil
	}
	return res.GetPaused(), err
}

// dropFirst skips a lane's first event, and waits until it has left the lane.
func dropFirst(ctx context.Context, admin nodev1.AdminServiceClient, l *Lane) error {
	ctx, cancel := context.WithTimeout(ctx, dropTimeout)
	defer cancel()
	apply := func(action nodev1.ChangeLaneRequest_Verb) (err error) {
		if c := (Change{Action: action, Because: dropReason}); c.Fits(*l) {
			_, err = c.Apply(ctx, admin, l)
		}
		return err
	}
	first := l.Info.GetLane().GetConfirmed() + 1
	if err := apply(nodev1.ChangeLaneRequest_PAUSE); err != nil {
		return err
	}
	err := apply(nodev1.ChangeLaneRequest_SKIP)
	// An event that has been applied cannot be skipped, and leaves the lane when that restarts. After any other
	// failure the lane stays stopped, so that a call with an unknown outcome is not repeated.
	if err == nil || status.Code(err) == codes.InvalidArgument && l.State() != Unknown {
		err = cmp.Or(apply(nodev1.ChangeLaneRequest_RESUME), apply(nodev1.ChangeLaneRequest_REPLAY), err)
	}
	for wait := time.Millisecond; err == nil && l.Info.GetLane().GetConfirmed() < first && l.Info.GetLane().GetStatus() == recordv1.Lane_ACTIVE; wait *= 2 {
		syncutil.Sleep(ctx, wait)
		var res *nodev1.ShowLaneResponse
		if res, err = showLane(ctx, admin, *l); err == nil {
			l.Info = res.GetLane()
		}
	}
	return err
}
