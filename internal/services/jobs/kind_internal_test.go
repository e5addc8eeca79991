package jobs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/entity"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// store runs the handlers on one context, which keeps the table between them.
type store struct {
	t   *testing.T
	c   *entity.Context
	all *nodev1.JobList
}

func newStore(t *testing.T) store {
	t.Helper()
	return store{t, (*entity.Context)(model.NewRun(Ref(), entity.Ref{}, time.Unix(1000, 0))), &nodev1.JobList{}}
}

func (s store) start(name string) (*nodev1.StoredJob, error) {
	return start(s.c, s.all, &nodev1.StoredJob{Job: &nodev1.Job{Spec: &nodev1.JobSpec{Tenant: "t", Name: name, Command: &anypb.Any{}}}})
}

func (s store) must(job *nodev1.StoredJob, err error) *nodev1.StoredJob {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
	return job
}

func (s store) advance(after *nodev1.StoredJob, step *nodev1.JobStep) *nodev1.StoredJob {
	s.t.Helper()
	job := after.GetJob()
	step.Key, step.StartedAt, step.AfterSteps = keyOf("t", job.GetSpec().GetName()), job.GetStartedAt(), after.GetSteps()
	return s.must(advance(s.c, s.all, step))
}

func TestAStepCountsOnce(t *testing.T) {
	s := newStore(t)
	job := s.must(s.start("a"))
	for range 2 {
		got := s.advance(job, &nodev1.JobStep{Counts: &nodev1.JobCounts{Executed: 3}, Page: &nodev1.JobPage{Ids: []string{"x"}}})
		if got.GetJob().GetCounts().GetExecuted() != 3 || len(got.GetTargets()) != 1 {
			t.Fatalf("after a step, or its repetition: %v", got)
		}
	}
}

func TestAPausedJobTakesNoPage(t *testing.T) {
	s := newStore(t)
	job := s.must(s.start("a"))
	s.must(change(s.c, s.all, &nodev1.ChangeJobRequest{Tenant: "t", Name: "a", Action: nodev1.ChangeJobRequest_PAUSE}))
	got := s.advance(job, &nodev1.JobStep{Page: &nodev1.JobPage{Ids: []string{"x"}, Last: true}})
	if len(got.GetTargets()) != 0 || got.GetAfter() != "" || got.GetJob().GetState() != nodev1.Job_PAUSED {
		t.Fatal(got)
	}
}

func TestARestoreInterruptsAJob(t *testing.T) {
	s := newStore(t)
	rejections := make([]*nodev1.JobProblem, 2*maxProblems)
	for i := range rejections {
		rejections[i] = &nodev1.JobProblem{Outcome: outcomeRejected}
	}
	job := s.advance(s.must(s.start("a")), &nodev1.JobStep{Problems: rejections, Page: &nodev1.JobPage{Ids: []string{"x"}}})
	got := s.advance(job, &nodev1.JobStep{Epoch: 1, Targets: job.GetTargets()}).GetJob()
	if got.GetState() != nodev1.Job_INTERRUPTED || got.GetCounts().GetUnknown() != 1 || len(got.GetProblems()) != maxProblems || got.GetProblems()[0].GetId() != "x" {
		t.Fatal(got)
	}
	if _, err := change(s.c, s.all, &nodev1.ChangeJobRequest{Tenant: "t", Name: "a", Action: nodev1.ChangeJobRequest_RESUME}); err == nil {
		t.Fatal("an interrupted job was resumed")
	}
}

func TestANewRunnerDoubtsWhatTheFormerCouldSend(t *testing.T) {
	s := newStore(t)
	job := s.advance(s.must(s.start("a")), &nodev1.JobStep{Runner: "former", Page: &nodev1.JobPage{Ids: []string{"x"}}})
	if !untouched(job, job.GetTargets()[0]) {
		t.Fatal("a new entity is in doubt")
	}
	if job = s.advance(job, &nodev1.JobStep{Runner: "new", Targets: job.GetTargets()}); untouched(job, job.GetTargets()[0]) {
		t.Fatal("the entity counts as untouched after a failover")
	}
}

func TestNamesAreRememberedByTime(t *testing.T) {
	s := newStore(t)
	for i := range recentJobs + 20 {
		s.advance(s.must(s.start(fmt.Sprint("done", i))), &nodev1.JobStep{Page: &nodev1.JobPage{Last: true}})
	}
	if job := s.must(s.start("done0")).GetJob(); !Finished(job) {
		t.Fatal("a name was forgotten early")
	}
	if page, _ := list(s.c, s.all, &nodev1.ListJobsRequest{Skip: maxUnfinished + recentJobs}); len(page.GetJobs()) != 4 || page.GetNext() != 0 {
		t.Errorf("the last page: %v", page)
	}
	s.all.Bytes = maxBytes
	if _, err := s.start("more"); err == nil {
		t.Error("a job beyond the limit was started")
	}
	s.all.Bytes = 0

	for key, old := range table.Range(s.c, "", "") {
		old.Job.ProgressedAt.Seconds -= int64(minRemembered.Seconds())
		old.Window = int64(minRemembered * time.Duration(map[string]int{"t/done0": 2}[key]))
		table.Put(s.c, key, old)
	}
	for i := range maxUnfinished {
		s.must(s.start(fmt.Sprint("running", i)))
	}
	if len(s.all.GetFinished()) != recentJobs+1 || s.all.GetFinished()[0] != "t/done0" {
		t.Errorf("remembered are not the recent jobs and the one with a long window: %v", s.all.GetFinished())
	}
	if _, err := s.start("more"); err == nil {
		t.Error("too many jobs are unfinished")
	}
	s.must(s.start("running0")) // a retry is no further job
}

func TestUnnamedJobsMakeRoom(t *testing.T) {
	s := newStore(t)
	for i := range recentJobs + 3 {
		name := cmp.Or(map[int]string{0: "job-newsletter"}[i], fmt.Sprint("done", i))
		s.advance(s.must(s.start(name)), &nodev1.JobStep{Page: &nodev1.JobPage{Last: true}})
		r, _ := open(s.c, s.all, "t/"+name)
		r.GeneratedName = i > 0
		s.must(r.save())
	}
	r, _ := open(s.c, s.all, "t/done1")
	r.grow(maxBytes)
	s.must(r.save())
	s.must(s.start("more"))
	if oldest := s.all.GetFinished()[:2]; !slices.Equal(oldest, []string{"t/job-newsletter", "t/done2"}) {
		t.Errorf("the oldest remembered jobs are %v", oldest)
	}
}

// A command that deleted too many table entries would be refused, and so would the start of every later job.
func TestManyFailuresAreForgottenInSteps(t *testing.T) {
	s, left := newStore(t), 3*maxForgottenPages+1
	for i := range recentJobs + 1 {
		s.advance(s.must(s.start(fmt.Sprint("done", i))), &nodev1.JobStep{Page: &nodev1.JobPage{Last: true}})
	}
	r, _ := open(s.c, s.all, "t/done0")
	for ; r.GetEndPage() < uint64(left); r.EndPage++ {
		failurePages.Put(s.c, pageKey(r.key, r.GetEndPage()), &nodev1.ListJobFailuresResponse{})
		r.grow(100)
	}
	r.Job.Spec.DryRun = true // so that it has expired
	s.must(r.save())
	inOneStep := func(reply *nodev1.StoredJob, err error) *nodev1.StoredJob {
		before := left
		left = 0
		for range failurePages.Range(s.c, "", "") {
			left++
		}
		if left == before || before-left > maxForgottenPages {
			t.Fatalf("one command left %d of %d pages", left, before)
		}
		return s.must(reply, err)
	}
	inOneStep(s.start("next"))

	forget := &nodev1.ChangeJobRequest{Tenant: "t", Name: "done0", Action: nodev1.ChangeJobRequest_FORGET}
	meta := func() *nodev1.MetaState { return &nodev1.MetaState{} }
	service := New(Config{Meta: meta, Forward: func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		reply, err := anypb.New(inOneStep(change(s.c, s.all, forget)))
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: &writv1.SubmitResponse{Reply: reply}}}, err
	}})
	_, err := service.Change(t.Context(), forget)
	if _, stored := table.Get(s.c, r.key); err != nil || stored || left > 0 || s.all.GetBytes() > 0 {
		t.Errorf("after forgetting the job: %v; stored: %v, with %d pages and %d bytes", err, stored, left, s.all.GetBytes())
	}
}
