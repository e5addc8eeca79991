package chaos

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/fault/boundary"
	"writ/base/problem"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

func TestStuckTimersFail(t *testing.T) {
	for name, c := range map[string]struct {
		timer    *recordv1.Timer
		problem  string
		firesIn  time.Duration
		failures int
	}{
		"parked":        {&recordv1.Timer{}, "parked", time.Hour, 1},
		"keeps failing": {&recordv1.Timer{Next: 1, Attempts: 3}, "", time.Hour, 1},
		"recovers":      {&recordv1.Timer{Next: 1, Attempts: 1}, "", deliverWithin / 2, 0},
		"only due":      {&recordv1.Timer{Next: 1}, "", time.Hour, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r Report
			began := time.Now()
			err := r.judgeTimers(t.Context(), func(context.Context) (list []*nodev1.TimerInfo, _ error) {
				if time.Since(began) < c.firesIn {
					list = append(list, &nodev1.TimerInfo{Timer: c.timer, Problem: c.problem, Late: 1})
				}
				return list, nil
			})
			if err != nil || len(r.Failures) != c.failures {
				t.Errorf("%s: %v, %q", name, err, r.Failures)
			}
		})
	}
}

func TestOnlyTheApplicationsProblemsCount(t *testing.T) {
	var r Report
	for _, code := range []string{problem.ReadModelFailing, problem.SourceRecords, problem.HandlerCrashed} {
		r.judgeProblems([]*writv1.Problem{problem.New(code, nil, "the cause")})
	}
	if len(r.Failures) != 1 || len(r.Warnings) != 1 {
		t.Errorf("failures %q, warnings %q", r.Failures, r.Warnings)
	}
}

// The first kill hits a load's first command, which a load without retries then loses.
func TestAKillWithoutACommitFails(t *testing.T) {
	r := Report{Boundaries: []Tally{{Reached: 1, Kills: 1}}, Audit: &adminclient.AuditReport{OK: true}}
	r.judgeCoverage()
	if len(r.Failures) != 1 {
		t.Errorf("failures %q", r.Failures)
	}
}

func TestALoadWithOnlyRejectionsFails(t *testing.T) {
	for succeeded, failures := range []int{1, 0} {
		r := Report{Boundaries: []Tally{{Reached: 1, Kills: 1}}, Audit: &adminclient.AuditReport{Keys: 5, Totals: &adminclient.Totals{}}}
		var counts repeats
		counts.add(message{Counter: boundary.Succeeded, N: succeeded})
		counts.fill(&r)
		if r.judgeCoverage(); len(r.Failures) != failures {
			t.Errorf("with %d successes: failures %q", succeeded, r.Failures)
		}
	}
}
