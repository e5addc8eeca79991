package jobs

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

func TestAStartingNodeDoesNotDenyThatAJobExists(t *testing.T) {
	s := New(Config{Meta: func() *nodev1.MetaState { return nil }})
	_, err := s.Change(t.Context(), &nodev1.ChangeJobRequest{Tenant: "acme", Name: "fees", Action: nodev1.ChangeJobRequest_PAUSE})
	if model.ReasonOf(err) != model.NotExecuted {
		t.Errorf("got %v, want a refusal that can be retried", err)
	}
}

// restoredWithJob returns the service of a restored cluster with the job "a" from before the restore. The second result
// takes the step with which a runner ends that job.
func restoredWithJob(t *testing.T) (_ *Service, interrupt func()) {
	t.Helper()
	var mu sync.Mutex
	s := newStore(t)
	job := s.must(s.start("a"))
	meta := &nodev1.MetaState{Restores: []*nodev1.Restore{{Epoch: 1}}}
	answer := func(_ context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		mu.Lock()
		defer mu.Unlock()
		var state proto.Message = s.must(get(s.c, s.all, &nodev1.GetJobRequest{Tenant: "t", Name: "a"}))
		if req.GetRead().GetQuery().MessageIs(&nodev1.ListJobsRequest{}) {
			state, _ = list(s.c, s.all, &nodev1.ListJobsRequest{})
		}
		packed, err := anypb.New(state)
		return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: &writv1.ReadResponse{State: packed}}}, err
	}
	service := New(Config{Meta: func() *nodev1.MetaState { return meta }, Forward: answer})
	return service, func() {
		mu.Lock()
		defer mu.Unlock()
		s.advance(job, &nodev1.JobStep{Epoch: 1})
	}
}

func TestReadsAfterARestoreAwaitTheInterruption(t *testing.T) {
	for name, read := range map[string]func(context.Context, *Service) (*nodev1.Job, error){
		"get": func(ctx context.Context, s *Service) (*nodev1.Job, error) {
			return s.Get(ctx, &nodev1.GetJobRequest{Tenant: "t", Name: "a"})
		},
		"list": func(ctx context.Context, s *Service) (*nodev1.Job, error) {
			res, err := s.List(ctx, &nodev1.ListJobsRequest{})
			return res.GetJobs()[0], err
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s, interrupt := restoredWithJob(t)
			if job, err := read(t.Context(), s); err != nil || job.GetState() != nodev1.Job_RUNNING {
				t.Errorf("%s without a runner: got %v, %v, want the job as it is stored", name, job, err)
			}
			time.AfterFunc(poll, interrupt)
			if job, err := read(t.Context(), s); err != nil || job.GetState() != nodev1.Job_INTERRUPTED {
				t.Errorf("%s: got %v, %v, want an interrupted job", name, job, err)
			}
		})
	}
}

func TestJobThatEndedDuringTheBackupIsInterrupted(t *testing.T) {
	t.Parallel()
	restore := &nodev1.Restore{CutAt: int64(10 * time.Second), RestoredAt: int64(20 * time.Second)}
	s := &Service{cfg: Config{Meta: func() *nodev1.MetaState { return &nodev1.MetaState{Restores: []*nodev1.Restore{restore}} }}}
	for ended, want := range map[int64]nodev1.Job_State{9: nodev1.Job_DONE, 11: nodev1.Job_INTERRUPTED, 21: nodev1.Job_DONE} {
		job := &nodev1.Job{State: nodev1.Job_DONE, ProgressedAt: timestamppb.New(time.Unix(ended, 0))}
		if s.markCut(job); job.GetState() != want {
			t.Errorf("a job that ended at second %d is %v", ended, job.GetState())
		}
	}
}
