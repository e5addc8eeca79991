// Package jobs runs batch jobs, which send one command to many entities, rewrite them, or remove a tenant.
//
// One internal entity stores all jobs, and the node that leads its shard runs them. A job advances in steps. Each step
// records the outcomes of the entities in progress, and stores the ids of the next entities with the issued_at of their
// commands. A command is sent only after its entity's id has been stored. A new leader therefore repeats exactly the
// commands that may have been sent, and the entities deduplicate them by their idempotency keys.
//
// A job can outlast those keys. An entity that may have executed the command therefore keeps its issued_at for good, so
// that a late retry gets EXPIRED instead of a second execution. A restore interrupts a job, because a backup's cut is
// not consistent between a job's position and the commands that it has sent.
//
// Sending events instead would leave a lane and a mark for each entity, and a refusal would park that lane. A mark in
// each entity would need another job to remove it. Ids come from a plain list and not from an index, in which an entity
// whose value changes could appear twice.
package jobs

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/entity"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// KindName is the kind of the entity that stores the jobs. It is also the name of that entity's tenant.
	// The entity has a tenant of its own, so that removing a customer's tenant cannot delete it.
	KindName = model.JobsKind

	maxUnfinished = 16
	// A finished job is remembered for minRemembered or its kind's window, and for as long as it is among the
	// latest recentJobs. New jobs are refused at maxJobs or maxBytes.
	minRemembered = 7 * 24 * time.Hour
	recentJobs    = 100
	maxJobs       = 10_000
	maxBytes      = 256 << 20
	// maxForgotten limits the old jobs that the start of a new one removes.
	maxForgotten = 8
	// maxForgottenPages limits the pages of failures that one command removes, to stay below entities.Entries.
	maxForgottenPages = 512
	// maxProblems limits the problems that are stored in the job itself.
	maxProblems = 100
	// maxTargets limits the entities that a job has in progress.
	maxTargets = 1000

	kindName entity.Name[*nodev1.JobList]    = KindName
	table    entity.Table[*nodev1.StoredJob] = "jobs"
)

// Ref returns the name of the entity that stores the jobs.
func Ref() model.Ref { return model.Ref{Tenant: KindName, Kind: KindName, ID: "all"} }

// Kind returns the kind of the entity that stores the jobs. Its commands need no idempotency keys, because
// repeating them has no effect.
func Kind(options ...entity.KindOption) model.Definer {
	k := kindName.Kind(options...)
	entity.Handle(k, start, entity.AtLeastOnce())
	entity.Handle(k, change, entity.AtLeastOnce())
	entity.Handle(k, advance, entity.AtLeastOnce())
	entity.NewQuery[*nodev1.GetJobRequest, *nodev1.StoredJob](kindName).Read(k, get)
	entity.NewQuery[*nodev1.ListJobsRequest, *nodev1.ListJobsResponse](kindName).Read(k, list)
	entity.NewQuery[*nodev1.ListJobFailuresRequest, *nodev1.ListJobFailuresResponse](kindName).Read(k, listFailures)
	return k
}

// keyOf returns a job's key in the table. It is unique, because a job's name has no slash.
func keyOf(tenant, name string) string { return tenant + "/" + name }

// Finished reports whether a job has ended.
func Finished(job *nodev1.Job) bool { return job.GetState() >= nodev1.Job_CANCELLED }

// record is a stored job while a handler changes it.
type record struct {
	*nodev1.StoredJob
	key string
	c   *entity.Context
	all *nodev1.JobList
}

func open(c *entity.Context, all *nodev1.JobList, key string) (record, bool) {
	s, ok := table.Get(c, key)
	return record{s, key, c, all}, ok
}

// save stores the job, and moves it to the list of finished or unfinished jobs if it belongs there.
func (r record) save() (*nodev1.StoredJob, error) {
	from, to := &r.all.Finished, &r.all.Unfinished
	if Finished(r.GetJob()) {
		from, to = to, from
	}
	if !slices.Contains(*to, r.key) {
		*from, *to = without(*from, r.key), append(*to, r.key)
	}
	table.Put(r.c, r.key, r.StoredJob)
	return r.StoredJob, nil
}

func without(keys []string, key string) []string {
	return slices.DeleteFunc(keys, func(other string) bool { return other == key })
}

func (r record) grow(bytes int) {
	r.Bytes, r.all.Bytes = r.GetBytes()+uint64(bytes), r.all.GetBytes()+uint64(bytes)
}

// forget removes a finished job. If it has more than maxPages pages of failures, forget removes only that many,
// and the job stays until a further call. It returns the number of removed pages.
func (r record) forget(maxPages uint64) uint64 {
	pages := r.GetEndPage() - r.GetFirstPage()
	for range min(pages, maxPages) {
		failurePages.Delete(r.c, pageKey(r.key, r.GetFirstPage()))
		r.FirstPage++
	}
	if pages > maxPages {
		r.grow(-int(r.GetBytes() * maxPages / pages)) // an estimate, which saves reading the pages
		table.Put(r.c, r.key, r.StoredJob)
		return maxPages
	}
	r.all.Finished, r.all.Bytes = without(r.all.GetFinished(), r.key), r.all.GetBytes()-r.GetBytes()
	table.Delete(r.c, r.key)
	return pages
}

// expired reports whether a finished job may be forgotten. Only the name of a job with a real command protects
// against a second execution.
func (r record) expired() bool {
	job := r.GetJob()
	return job.GetSpec().GetCommand() == nil || job.GetSpec().GetDryRun() ||
		r.c.Time().Sub(job.GetProgressedAt().AsTime()) >= max(minRemembered, time.Duration(r.GetWindow()))
}

// makesRoom reports whether a finished job is forgotten early, so that a new one need not be refused.
func (r record) makesRoom() bool { return full(r.all) && r.GetGeneratedName() }

func full(all *nodev1.JobList) bool {
	return len(all.GetFinished())+len(all.GetUnfinished()) >= maxJobs || all.GetBytes() >= maxBytes
}

// forgetExpired removes a few expired jobs. Unless it needs room, it looks only where they usually are: among the
// oldest jobs, and among those that have just left the recent ones.
func forgetExpired(c *entity.Context, all *nodev1.JobList) {
	older := slices.Clone(all.GetFinished()[:max(len(all.GetFinished())-recentJobs, 0)])
	if len(older) > 2*maxForgotten && !full(all) {
		older = slices.Delete(older, maxForgotten, len(older)-maxForgotten)
	}
	forgotten, pages := 0, uint64(0)
	for _, key := range older {
		if r, _ := open(c, all, key); r.expired() || r.makesRoom() {
			forgotten, pages = forgotten+1, pages+r.forget(maxForgottenPages-pages)
			if forgotten == maxForgotten {
				return
			}
		}
	}
}

func start(c *entity.Context, all *nodev1.JobList, s *nodev1.StoredJob) (*nodev1.StoredJob, error) {
	spec := s.GetJob().GetSpec()
	key := keyOf(spec.GetTenant(), spec.GetName())
	switch existing, ok := open(c, all, key); {
	case !ok:
	case !proto.Equal(existing.GetJob().GetSpec(), spec):
		return nil, c.Reject(model.AlreadyExists, "NAME_TAKEN", "another job has the name %s: choose a new name", spec.GetName())
	case spec.GetRemoveTenant() && Finished(existing.GetJob()): // the tenant may have new entities
		existing.forget(0) // a removal has no pages
	default:
		return existing.StoredJob, nil
	}
	if other := overlapping(c, all, spec); other != nil {
		return nil, c.Reject(model.AlreadyExists, "NAME_TAKEN",
			"a job for all tenants cannot share its name with another job, and tenant %q has a job %s: check which entities that one has reached", other.GetTenant(), spec.GetName())
	}
	if err := checkRoom(c, all); err != nil {
		return nil, err
	}
	forgetExpired(c, all)
	if full(all) {
		return nil, c.Reject(model.FailedPrecondition, "TOO_MANY_JOBS", `the cluster remembers %d jobs with %d MiB, and cannot forget one yet: wait, or use "writ jobs forget" `+
			"on jobs that nobody will start again", len(all.GetFinished()), all.GetBytes()>>20)
	}
	now, r := timestamppb.New(c.Time()), record{s, key, c, all}
	s.Job.State, s.Job.StartedAt, s.Job.ProgressedAt, s.Job.Counts = nodev1.Job_RUNNING, now, now, &nodev1.JobCounts{}
	if s.GetListsFailures() {
		r.grow(proto.Size(spec))
	}
	return r.save()
}

// overlapping returns a job of another tenant that has the same name as a new one, if one of the two covers all
// tenants. Such a job shares its name with no other, so the first job with that name decides.
func overlapping(c *entity.Context, all *nodev1.JobList, spec *nodev1.JobSpec) *nodev1.JobSpec {
	for _, key := range slices.Concat(all.GetUnfinished(), all.GetFinished()) {
		if strings.HasSuffix(key, "/"+spec.GetName()) {
			if s, _ := table.Get(c, key); spec.GetAllTenants() || s.GetJob().GetSpec().GetAllTenants() {
				return s.GetJob().GetSpec()
			}
			break
		}
	}
	return nil
}

func checkRoom(c *entity.Context, all *nodev1.JobList) error {
	if len(all.GetUnfinished()) < maxUnfinished {
		return nil
	}
	return c.Reject(model.FailedPrecondition, "TOO_MANY_JOBS", `%d jobs are unfinished: wait for one, or cancel it with "writ jobs cancel"`, maxUnfinished)
}

// Refusal returns why a job's state does not allow an action. The reason is empty if it does.
func Refusal(job *nodev1.Job, action nodev1.ChangeJobRequest_Action) (reason, message string) {
	switch name, state := job.GetSpec().GetName(), job.GetState(); {
	case action == nodev1.ChangeJobRequest_FORGET && !Finished(job):
		return "JOB_UNFINISHED", fmt.Sprintf("job %s has not ended: cancel it first", name)
	case action == nodev1.ChangeJobRequest_FORGET, state == nodev1.Job_RUNNING, state == nodev1.Job_PAUSED,
		action == nodev1.ChangeJobRequest_CANCEL && (state == nodev1.Job_CANCELLING || state == nodev1.Job_CANCELLED),
		action == nodev1.ChangeJobRequest_RETRY && (state == nodev1.Job_DONE || state == nodev1.Job_CANCELLED):
		return "", ""
	default:
		return "JOB_ENDED", fmt.Sprintf("job %s is %v and cannot be changed", name, state)
	}
}

func change(c *entity.Context, all *nodev1.JobList, req *nodev1.ChangeJobRequest) (*nodev1.StoredJob, error) {
	r, ok := open(c, all, keyOf(req.GetTenant(), req.GetName()))
	if !ok {
		return nil, c.Reject(model.NotFound, "NO_JOB", "%s", errNoJob(req.GetTenant(), req.GetName()).Message)
	}
	job, action := r.GetJob(), req.GetAction()
	before := job.GetState()
	if reason, message := Refusal(job, action); reason != "" {
		return nil, c.Reject(model.FailedPrecondition, reason, "%s", message)
	}
	switch {
	case action == nodev1.ChangeJobRequest_FORGET:
		r.forget(maxForgottenPages)
		return r.StoredJob, nil
	case action == nodev1.ChangeJobRequest_CANCEL && (before == nodev1.Job_CANCELLING || before == nodev1.Job_CANCELLED):
		return r.StoredJob, nil
	case action == nodev1.ChangeJobRequest_RETRY && (before == nodev1.Job_DONE || before == nodev1.Job_CANCELLED):
		if err := checkRoom(c, all); err != nil {
			return nil, err
		}
	}
	switch action {
	case nodev1.ChangeJobRequest_PAUSE:
		job.State = nodev1.Job_PAUSED
	case nodev1.ChangeJobRequest_RESUME:
		job.State = nodev1.Job_RUNNING
	case nodev1.ChangeJobRequest_RETRY:
		job.State, r.RetryEnd = nodev1.Job_RUNNING, r.GetEndPage()
	case nodev1.ChangeJobRequest_CANCEL:
		job.State = nodev1.Job_CANCELLING
	case nodev1.ChangeJobRequest_ACTION_UNSPECIFIED, nodev1.ChangeJobRequest_FORGET:
	}
	if job.GetState() != before {
		job.ProgressedAt = timestamppb.New(c.Time())
	}
	if req.Rate != nil {
		job.Rate = req.GetRate()
	}
	return r.save()
}

// advance records the results of one step of a job. It ignores the step if another node has recorded one for
// the job since this step began. Either way, it replies with the current job.
func advance(c *entity.Context, all *nodev1.JobList, step *nodev1.JobStep) (*nodev1.StoredJob, error) {
	r, ok := open(c, all, step.GetKey())
	if !ok || !proto.Equal(r.GetJob().GetStartedAt(), step.GetStartedAt()) {
		return &nodev1.StoredJob{}, nil
	}
	job := r.GetJob()
	if Finished(job) || r.GetSteps() != step.GetAfterSteps() {
		return r.StoredJob, nil
	}
	r.Steps, r.Targets, job.WaitingFor = r.GetSteps()+1, step.GetTargets(), step.GetWaitingFor()
	if step.GetRunner() != r.GetRunner() { // the former runner may have sent any command that it was allowed to
		r.Runner = step.GetRunner()
		for _, t := range r.GetTargets() {
			t.InDoubt = t.GetIssuedAt() != 0
		}
	}
	r.addResults(step)
	if job.GetState() == nodev1.Job_RUNNING && step.GetEpoch() == r.GetEpoch() {
		r.take(step.GetPage())
	}
	switch {
	case step.GetEpoch() != r.GetEpoch():
		r.giveUp(nodev1.Job_INTERRUPTED, "the cluster was restored while the entity was in progress")
	case r.GetListed() && len(r.GetTargets()) == 0 && r.GetFirstPage() >= r.GetRetryEnd():
		job.State = nodev1.Job_DONE
	case step.GetLast():
		r.giveUp(nodev1.Job_CANCELLED, "the job was cancelled, and the entity had not answered an attempt")
	}
	job.InProgress = 0
	for _, t := range r.GetTargets() {
		if t.GetIssuedAt() != 0 {
			job.InProgress++
		}
	}
	if step.GetProgressed() || Finished(job) {
		job.ProgressedAt = timestamppb.New(c.Time())
	}
	if Finished(job) {
		job.WaitingFor = ""
	}
	return r.save()
}

func (r record) addResults(step *nodev1.JobStep) {
	job := r.GetJob()
	sum, more := job.GetCounts(), step.GetCounts()
	job.Counts = &nodev1.JobCounts{
		Executed: sum.GetExecuted() + more.GetExecuted(), Skipped: sum.GetSkipped() + more.GetSkipped(),
		Rejected: sum.GetRejected() + more.GetRejected(), Failed: sum.GetFailed() + more.GetFailed(), Unknown: sum.GetUnknown() + more.GetUnknown(),
	}
	for kind, n := range step.GetDeleted() {
		if job.Deleted == nil {
			job.Deleted = map[string]uint64{}
		}
		job.Deleted[kind] += n
	}
	r.addProblems(step.GetProblems())
}

// take adds the next entities to those in progress, and allows attempts on all of them. The page may be nil.
func (r record) take(page *nodev1.JobPage) {
	switch {
	case r.GetFirstPage() < r.GetRetryEnd():
		r.retryPage()
	case r.all.GetBytes() >= maxBytes && len(page.GetIds()) > 0:
		r.Job.WaitingFor = `room to list further failures: use "writ jobs retry" or "writ jobs forget" on the jobs that have many`
	case page != nil:
		for i, id := range page.GetIds() {
			if r.GetJob().GetSpec().GetAllTenants() {
				r.AfterTenant = page.GetTenants()[i]
			}
			r.Targets, r.After = append(r.Targets, &nodev1.JobTarget{Tenant: r.GetAfterTenant(), Id: id}), id
		}
		r.Listed = page.GetLast()
	}
	for _, t := range r.GetTargets() {
		if t.GetIssuedAt() == 0 {
			t.IssuedAt = r.c.Time().UnixNano()
		}
	}
}

// giveUp ends a job early. It records an unknown outcome for each entity that may have executed the command.
// The other entities stay in the job, so that a retry reaches them.
func (r record) giveUp(state nodev1.Job_State, why string) {
	job := r.GetJob()
	var unknown []*nodev1.JobProblem
	r.Targets = slices.DeleteFunc(r.GetTargets(), func(t *nodev1.JobTarget) bool {
		if t.GetIssuedAt() != 0 && !job.GetSpec().GetDryRun() {
			unknown = append(unknown, problemOf(r.StoredJob, t, result{outcome: outcomeUnknown, reason: state.String(), message: why}))
		}
		return t.GetIssuedAt() != 0 && (!job.GetSpec().GetDryRun() || !r.GetListsFailures())
	})
	for _, t := range r.GetTargets() {
		t.IssuedAt, t.InDoubt = 0, false
	}
	job.State, job.Counts.Unknown = state, job.GetCounts().GetUnknown()+uint64(len(unknown))
	r.addProblems(unknown)
}

// get returns the named job, or an empty job if it does not exist.
func get(c *entity.Context, _ *nodev1.JobList, req *nodev1.GetJobRequest) (*nodev1.StoredJob, error) {
	if s, ok := table.Get(c, keyOf(req.GetTenant(), req.GetName())); ok {
		return s, nil
	}
	return &nodev1.StoredJob{}, nil
}

func list(c *entity.Context, all *nodev1.JobList, req *nodev1.ListJobsRequest) (*nodev1.ListJobsResponse, error) {
	keys := slices.Concat(all.GetFinished(), all.GetUnfinished())
	slices.Reverse(keys)
	res := &nodev1.ListJobsResponse{}
	keys = keys[min(int(req.GetSkip()), len(keys)):]
	if size := maxUnfinished + recentJobs; len(keys) > size {
		keys, res.Next = keys[:size], req.GetSkip()+uint32(size)
	}
	for _, key := range keys {
		s, _ := table.Get(c, key)
		job := s.GetJob()
		if command := job.GetSpec().GetCommand(); command != nil {
			job.Spec.Command = &anypb.Any{TypeUrl: command.GetTypeUrl()}
		}
		job.Problems = nil
		res.Jobs = append(res.Jobs, job)
	}
	slices.SortStableFunc(res.GetJobs(), NewestFirst)
	return res, nil
}

// NewestFirst orders jobs by their start.
func NewestFirst(a, b *nodev1.Job) int {
	return b.GetStartedAt().AsTime().Compare(a.GetStartedAt().AsTime())
}

func errNoJob(tenant, name string) *model.Error {
	return model.Errorf(model.Invalid, `tenant %.64q has no job %.64q: "writ jobs list" shows the jobs and their tenants`, tenant, name)
}
