package jobs

import (
	"context"
	"slices"
	"strings"
	"testing"

	"golang.org/x/time/rate"

	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// A job's name is remembered from the time of its last progress. The end must count as progress, or a job that
// was stuck for long would be forgotten at once, and could be started a second time.
func TestProgressAndTheEndAreDated(t *testing.T) {
	s := newStore(t)
	job := s.must(s.start("a"))
	for _, tt := range []struct {
		name  string
		step  *nodev1.JobStep
		dated bool
	}{
		{"no progress", &nodev1.JobStep{}, false},
		{"progress", &nodev1.JobStep{Progressed: true}, true},
		{"the end", &nodev1.JobStep{Page: &nodev1.JobPage{Last: true}}, true},
	} {
		job.Job.ProgressedAt = nil
		table.Put(s.c, keyOf("t", "a"), job)
		job = s.advance(job, tt.step)
		at := job.GetJob().GetProgressedAt()
		if at.AsTime().Equal(s.c.Time()) != tt.dated {
			t.Errorf("after a step with %s, the last progress was at %v", tt.name, at)
		}
	}
}

// A job yields to the clients of a busy node by the commands that its steps report. One with a rate keeps its rate.
func TestOnlyAJobWithoutARateYields(t *testing.T) {
	service := New(Config{Forward: func(context.Context, *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		return &nodev1.ForwardResponse{}, nil
	}})
	for perSecond, want := range map[uint32]int{0: 2, 1000: 0} {
		r := &runner{Service: service, limiter: rate.NewLimiter(1, 1)}
		result := r.work(t.Context(), &nodev1.StoredJob{
			Job: &nodev1.Job{Rate: perSecond}, Listed: true, Targets: []*nodev1.JobTarget{{Id: "a", IssuedAt: 1}, {Id: "b", IssuedAt: 1}},
		}, &nodev1.JobStep{Counts: &nodev1.JobCounts{}})
		if result.Items != 2 || result.Commands != want {
			t.Errorf("at rate %d, the job yields for %d of %d commands", perSecond, result.Commands, result.Items)
		}
	}
}

// The step that ends a job after a restore must not begin an attempt on an entity that was given back.
func TestARestoreDoubtsOnlyEntitiesInProgress(t *testing.T) {
	s := newStore(t)
	targets := []*nodev1.JobTarget{{Id: "in progress", IssuedAt: 1}, {Id: "given back"}}
	job := s.advance(s.must(s.start("a")), &nodev1.JobStep{Epoch: 1, Targets: targets}).GetJob()
	if job.GetCounts().GetUnknown() != 1 {
		t.Errorf("want one unknown outcome: %v", job.GetProblems())
	}
}

// endlessCatalog has any number of entities, whose ids have idBytes bytes.
type endlessCatalog struct {
	Catalog
	idBytes int
}

func (c endlessCatalog) IDs(_ context.Context, _ string, _ *writv1.Selection, _ string, limit int) ([]string, bool, error) {
	return slices.Repeat([]string{strings.Repeat("x", c.idBytes)}, limit), true, nil
}

func TestHowManyNewEntitiesAStepTakes(t *testing.T) {
	running := &nodev1.Job{State: nodev1.Job_RUNNING}
	givenBack := slices.Repeat([]*nodev1.JobTarget{{Id: "a"}}, maxTargets)
	for name, tt := range map[string]struct {
		job           *nodev1.StoredJob
		idBytes, want int
	}{
		"as many as fit":         {&nodev1.StoredJob{Job: running}, 1, maxTargets},
		"long ids":               {&nodev1.StoredJob{Job: running}, 256, pageBytes / 256},
		"half of the rate":       {&nodev1.StoredJob{Job: &nodev1.Job{State: nodev1.Job_RUNNING, Rate: 10}}, 1, 5},
		"one place is free":      {&nodev1.StoredJob{Job: running, Targets: givenBack[1:]}, 1, 1},
		"no place is free":       {&nodev1.StoredJob{Job: running, Targets: givenBack}, 1, 0},
		"cancelled":              {&nodev1.StoredJob{Job: &nodev1.Job{State: nodev1.Job_CANCELLING}}, 1, 0},
		"the list has ended":     {&nodev1.StoredJob{Job: running, Listed: true}, 1, 0},
		"failures await a retry": {&nodev1.StoredJob{Job: running, RetryEnd: 1}, 1, 0},
	} {
		r := &runner{Service: New(Config{Catalog: endlessCatalog{idBytes: tt.idBytes}}), limiter: rate.NewLimiter(1, 1)}
		step := &nodev1.JobStep{Counts: &nodev1.JobCounts{}}
		r.work(t.Context(), tt.job, step)
		if got := len(step.GetPage().GetIds()); got != tt.want || tt.want == 0 && step.GetPage() != nil {
			t.Errorf("%s: the step takes %d entities, want %d", name, got, tt.want)
		}
	}
}

func (endlessCatalog) Groups(context.Context, string) (*nodev1.GroupsPart, error) {
	return &nodev1.GroupsPart{Groups: []*nodev1.GroupsPart_Group{{Kind: "k", Live: 1}}}, nil
}

func TestRemovalOfATenantInUseFails(t *testing.T) {
	find := func(string) (*model.Definition, error) { return &model.Definition{}, nil }
	r := &runner{Service: New(Config{
		Meta: func() *nodev1.MetaState { return nil }, DiskCapped: func() bool { return false },
		Catalog: endlessCatalog{}, Find: find,
	}), removal: removal{passes: maxPasses}}
	step := &nodev1.JobStep{Counts: &nodev1.JobCounts{}}
	r.removeSome(t.Context(), &nodev1.Job{}, step)
	if !step.GetPage().GetLast() || step.GetCounts().GetFailed() != 1 || len(step.GetProblems()) != 1 {
		t.Errorf("the removal does not end as failed: %v", step)
	}
}
