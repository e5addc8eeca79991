package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"writ/actors/apps/saga"
	"writ/base/problem"
	"writ/base/record"
	"writ/base/syncutil"
	"writ/base/textutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// deliverWithin is how long the events may take to arrive after the last kill.
	deliverWithin = time.Minute
	auditWait     = 15 * time.Second
)

// settle waits for the work that the load has left behind, which can still be killed, and then ends the kills.
func (r *run) settle(ctx context.Context) error {
	r.begin("waiting for the remaining events")
	for before := -1; ; {
		kills, recovering := r.schedule.progress()
		if kills == before || ctx.Err() != nil {
			break
		}
		if recovering {
			syncutil.Sleep(ctx, pollEvery)
			continue
		}
		before = kills
		_ = adminclient.AwaitDelivery(ctx, r.cluster.admin, deliverWithin) // a kill can fail it, and the audit lists what is left
	}
	r.schedule.setActive(false)
	return await(ctx, func(context.Context) error {
		if _, recovering := r.schedule.progress(); recovering {
			return errors.New("the cluster has not recovered from the last kill")
		}
		return nil
	})
}

// audit checks what Writ can judge without knowing the application.
func (r *run) audit(ctx context.Context) (err error) {
	r.begin("running the audit")
	report := &r.report
	if report.Audit, err = adminclient.Audit(ctx, r.cluster.admin, auditWait); err != nil {
		return fmt.Errorf("the audit could not run: %w", adminclient.Readable(err))
	}
	if a := report.Audit; !a.Healthy() {
		report.record(fmt.Errorf("the audit has found %d effects for %d keys, %d phantom events and %d lost ones:\n%s",
			a.Effects, a.Keys, a.Phantoms, a.Lost, strings.Join(a.Findings[:min(len(a.Findings), linesShown)], "\n")))
	} else if !a.OK {
		report.record(fmt.Errorf("the audit could not compare the replicas on %s", strings.Join(a.Unreachable, ", ")))
	}
	// Replies can differ for a harmless reason, such as a timestamp. A check can tell, so it has the last word.
	for _, suspicion := range r.repeats.fill(report) {
		if r.Check != "" {
			report.Warnings = append(report.Warnings, suspicion)
		} else {
			report.Failures = append(report.Failures, suspicion+"; if its replies may differ, count its effects with --check")
		}
	}
	return nil
}

// judgeLeftovers reports the work that has not ended. It runs after the check, which may have waited for that work.
func (r *run) judgeLeftovers(ctx context.Context) error {
	r.begin("looking for stuck work")
	admin := r.cluster.admin
	if err := r.report.judgeTimers(ctx, r.listTimers); err != nil {
		return fmt.Errorf("list the timers: %w", adminclient.Readable(err))
	}
	_ = adminclient.AwaitDelivery(ctx, admin, auditWait) // judgeLanes lists what is left
	status, err := admin.Status(ctx, &nodev1.StatusRequest{Links: true})
	if err != nil {
		return fmt.Errorf("list the cluster's problems: %w", adminclient.Readable(err))
	}
	r.report.judgeProblems(status.GetProblems())
	return errors.Join(r.judgeLanes(ctx), r.judgeSagas(ctx))
}

// listTimers lists the timers of all shards, except those of sagas, which judgeSagas reports.
func (r *run) listTimers(ctx context.Context) (all []*nodev1.TimerInfo, _ error) {
	err := adminclient.EachShard(ctx, r.cluster.admin, func(shard uint32) error {
		for _, parked := range []bool{false, true} { // a list by due time lacks the parked ones
			list, err := adminclient.Timers(ctx, r.cluster.admin, &nodev1.ListTimersRequest{Shard: shard, ParkedOnly: parked, Limit: adminclient.MaxListed})
			if err != nil {
				return err
			}
			all = append(all, list...)
		}
		return nil
	})
	return slices.DeleteFunc(all, func(t *nodev1.TimerInfo) bool { return !record.RoleOf(t.GetName(), t.GetTimer()).Rules().Listed }), err
}

// judgeTimers reports the timers that are parked or keep failing. A kill can fail an attempt, and a change of leader
// can fail the listing, so it waits for both to recover.
func (r *Report) judgeTimers(ctx context.Context, list func(context.Context) ([]*nodev1.TimerInfo, error)) error {
	parked := func(t *nodev1.TimerInfo) bool { return t.GetProblem() == "parked" }
	healthy := func(t *nodev1.TimerInfo) bool {
		return !parked(t) && (t.GetLate() == 0 || t.GetTimer().GetAttempts() == 0)
	}
	for deadline := time.Now().Add(deliverWithin); ; {
		timers, err := list(ctx)
		stuck := slices.DeleteFunc(timers, healthy)
		mayRecover := err != nil || (len(stuck) > 0 && !slices.ContainsFunc(stuck, parked))
		if mayRecover && time.Now().Before(deadline) && syncutil.Sleep(ctx, time.Second) {
			continue
		}
		if len(stuck) > 0 {
			t := stuck[0]
			r.record(fmt.Errorf("%s stuck, such as %q of %s: %s",
				textutil.Plural(len(stuck), "timer is", "timers are"), t.GetName(), adminclient.NameOf(t.GetEntity()), adminclient.TimerReason(t)))
		}
		return err
	}
}

// judgeProblems reports those of the cluster's problems that the application has caused, and not the kills.
func (r *Report) judgeProblems(problems []*writv1.Problem) {
	for _, w := range adminclient.Warnings(problems) {
		switch text := w.Title + ": " + w.Text; w.Code {
		case problem.ReadModelFailing, problem.SourceStopped, problem.HandlersHung:
			r.Failures = append(r.Failures, text)
		case problem.SourceFailing, problem.SourceRecords, problem.TimersRejected, problem.JobStalled:
			r.Warnings = append(r.Warnings, text)
		}
	}
}

// laneGroup is a number of lanes with the same problem, and one example.
type laneGroup struct {
	count   int
	example string
}

func (g laneGroup) describe(state string) []string {
	if g.count == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s %s, such as %s", textutil.Plural(g.count, "lane is", "lanes are"), state, g.example)}
}

// judgeLanes reports the events that have not arrived. A sink that must not repeat a call is meant to park it
// after a kill, and a repeating timer always has events under way, so those two are only warnings.
func (r *run) judgeLanes(ctx context.Context) error {
	var stuck, unknown, busy laneGroup
	err := adminclient.EachLane(ctx, r.cluster.admin, &nodev1.ListLanesRequest{}, func(l adminclient.Lane) error {
		lane, group := l.Info.GetLane(), &stuck
		reason := cmp.Or(lane.GetReason(), l.Info.GetTrouble())
		switch {
		case l.Waiting() == 0:
			return nil
		case lane.GetParkCode() == recordv1.Park_UNKNOWN_EFFECT:
			group = &unknown
		case reason == "" && lane.GetAttempts() == 0:
			group = &busy
		}
		group.count++
		group.example = strings.TrimSuffix(fmt.Sprintf("%s to %s: %s", adminclient.NameOf(l.Info.GetSource()), adminclient.NameOf(l.Info.GetDestination()), reason), ": ")
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the lanes: %w", adminclient.Readable(err))
	}
	r.report.Failures = append(r.report.Failures, stuck.describe("stuck")...)
	r.report.Warnings = append(r.report.Warnings, unknown.describe("waiting for an operator to settle a call")...)
	r.report.Warnings = append(r.report.Warnings, busy.describe("still delivering events")...)
	return nil
}

// judgeSagas reports the sagas that have not ended. It leaves a parked lane's verdict to judgeLanes.
func (r *run) judgeSagas(ctx context.Context) error {
	open, err := adminclient.Sagas(ctx, r.cluster.admin, &nodev1.ListSagasRequest{States: saga.OpenStates(), Count: true})
	if err != nil {
		return fmt.Errorf("list the sagas: %w", adminclient.Readable(err))
	}
	for _, g := range adminclient.SagaGroups(open.GetCounts()) {
		list := &r.report.Warnings
		if g.State == saga.Stuck && g.Problem != saga.UnknownOutcome && g.Problem != saga.LaneParked {
			list = &r.report.Failures
		}
		text := fmt.Sprintf("%s %s at step %s of kind %s: %s", textutil.Plural(g.Count, "saga is", "sagas are"), g.State, g.Step, g.Kind, saga.ProblemText(g.Problem))
		*list = append(*list, strings.TrimSuffix(text, ": "))
	}
	return nil
}

// check checks the application's own rules.
func (r *run) check(ctx context.Context) (err error) {
	if r.builtIn() {
		r.begin("checking every balance")
		err = checkTransfers(ctx, r.cluster.client, r.Kills)
	} else if r.Check == "" {
		return nil
	}
	if err == nil && r.Check != "" {
		r.begin("running the check")
		err = r.shell(ctx, "check", r.Check)
	}
	r.report.Check = resultOf(ctx, err)
	if r.report.Check == Failed {
		r.report.record(err)
	}
	return nil
}
