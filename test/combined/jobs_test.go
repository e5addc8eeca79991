package combined

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
)

// job is a batch job that the driver has tried to start.
type job struct {
	name    string
	kind    *kind
	args    []string
	rate    int
	rewrite bool
	began   time.Time
	// startedAt is when the cluster said that the job exists, or zero.
	startedAt time.Time
	checked   bool
}

func jobCause(job, id string) string { return job + ":" + id }

// runJob starts a job, and may pause or cancel it, or have a fault follow at once. It may also retry an earlier
// job, or repeat its command line.
func runJob(w *world, r *rand.Rand) {
	a := w.application
	if len(a.jobs) > 0 && r.IntN(2) == 0 {
		if earlier := pick(r, a.jobs...); !w.was(rolledBack, earlier.began, time.Now()) {
			retry := []string{"jobs", "retry", earlier.name, "--detach"}
			w.describe("again: %.200v", w.writ(pick(r, earlier.args, retry, retry)...)) // it may still run, or be paused
			earlier.checked = false
		}
	}
	j := a.startJob(r, pick(r, a.all...))
	w.pass(between(r, 0, 5*time.Second))
	if r.IntN(2) == 0 {
		pick(r, killAll, freeze, stallDisk, killWorkers)(w, r)
	}
	if then := pick(r, "", "", "", "pause", "cancel"); then != "" {
		w.describe("writ jobs %s %s", then, j.name)
		w.operations.Go(func() { w.writ("jobs", then, j.name) }) // the job may have ended
	}
}

// startJob tries to start a slow job, so that the next actions happen while it runs.
func (a *application) startJob(r *rand.Rand, k *kind) *job {
	w := a.w
	j := &job{name: w.newCause(pick(r, "job", plainPrefix+"job")), kind: k, rate: pick(r, 1, 1, 2), rewrite: r.IntN(8) == 0, began: time.Now()}
	j.args = append([]string{"entities", "send"}, a.commandFlags(k, j.name)...)
	if j.rewrite {
		j.args = []string{"entities", "rewrite", "--kind", k.name}
	}
	j.args = append(j.args, "--name", j.name, "--rate", fmt.Sprint(j.rate), "--detach", "--allow-empty")
	a.jobs = append(a.jobs, j)
	w.describe("writ %s", strings.Join(j.args, " "))
	if out := w.writ(j.args...); out.status == 0 {
		j.startedAt = time.Now()
	} else if !strings.Contains(out.stderr, "are unfinished") {
		w.expect(out, j.began)
	}
	return j
}

// listJobs requires that no job, finished or not, counts more than it can have done.
func (a *application) listJobs() ([]*nodev1.Job, output) {
	out, listed := a.w.writ("jobs", "list", "--json"), &nodev1.ListJobsResponse{}
	if out.status == 0 {
		a.w.report(protojson.Unmarshal([]byte(out.stdout), listed))
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, job := range listed.GetJobs() {
		var accepted uint64
		for i := range population {
			if slices.ContainsFunc(a.message(jobCause(job.GetSpec().GetName(), idOf(i)), 0).runs, func(s *handlerRun) bool { return !s.refused }) {
				accepted++
			}
		}
		if job.GetCounts().GetExecuted() > accepted || adminclient.JobHandled(job) > population {
			a.w.report(violated("a job counts each entity once", "%d entities have accepted its command: %v", accepted, job))
		}
	}
	return listed.GetJobs(), out
}

// unfinishedJobs resumes the paused jobs, and requires that all jobs have ended.
func (a *application) unfinishedJobs() error {
	if !slices.ContainsFunc(a.jobs, func(j *job) bool { return !j.checked }) {
		return nil
	}
	listed, out := a.listJobs()
	err := out.err()
	for _, job := range listed {
		if job.GetState() == nodev1.Job_PAUSED {
			a.w.writ("jobs", "resume", job.GetSpec().GetName())
		}
		k := a.kindOf(entity.Ref{Tenant: tenants()[0], Kind: job.GetSpec().GetKind(), ID: idOf(0)})
		expired := strings.Contains(job.GetWaitingFor(), client.ReasonExpired) && a.wasAhead(k, time.Now())
		ahead := strings.Contains(job.GetWaitingFor(), "ahead of the clock") && a.w.was(clockBelieved|clockGuessed, a.w.start, time.Now())
		if expired || ahead { // it would wait for the time of the wrong clock
			a.w.writ("jobs", "cancel", job.GetSpec().GetName())
		}
		if job.GetState() < nodev1.Job_CANCELLED {
			err = violated("a job ends", "%v", job)
		}
	}
	return err
}

// checkJobs compares the reports of the jobs with what they have done.
func (a *application) checkJobs() (err error) {
	for _, j := range a.jobs {
		if j.checked {
			continue
		}
		j.checked = true
		out, report := a.w.writ("jobs", "show", j.name, "--json"), &nodev1.Job{}
		restored := a.w.was(rolledBack, j.began, time.Now())
		switch {
		case protojson.Unmarshal([]byte(out.stdout), report) != nil:
			if !j.startedAt.IsZero() && !a.w.was(rolledBack, j.began, j.startedAt) {
				err = errors.Join(err, violated("a job is remembered", "%v", out))
			}
		case report.GetState() == nodev1.Job_INTERRUPTED && !restored:
			err = errors.Join(err, violated("only a restore interrupts a job", "%v", report))
		case report.GetState() < nodev1.Job_CANCELLED:
			j.checked = false
		case !a.w.was(rolledBack, j.began, later(j.began, report.GetProgressedAt().AsTime()).Add(10*time.Second)):
			a.w.count(jobChecked)
			err = errors.Join(err, a.checkJob(j, report), a.checkFailures(report))
		}
	}
	return err
}

func (a *application) checkJob(j *job, report *nodev1.Job) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var least, most uint64
	var times []time.Time
	var errs []error
	ended := j.began // as far as the handlers know
	for i := range population {
		m := a.message(jobCause(j.name, idOf(i)), 0)
		atLeast, atMost := a.effects(m)
		least, most = least+uint64(min(atLeast, 1)), most+uint64(min(atMost, 1))
		for _, s := range m.runs {
			if ended = later(ended, s.at); s.confirmed() {
				times = append(times, s.at)
			}
		}
	}
	for _, p := range report.GetProblems() {
		m := a.message(jobCause(j.name, p.GetId()), 0)
		effects, _ := a.effects(m)
		ending := j.kind.endingOf(a.w.seed, m.cause)
		switch {
		case p.GetOutcome() != "unknown" && effects > 0, p.GetOutcome() == "rejected" && ending != rejects,
			p.GetOutcome() == "failed" && ending <= defersReply && a.w.healthySince(j.began) && len(a.w.deploysSince(j.began)) == 1:
			errs = append(errs, violated("a job reports true outcomes", "{%v} had %d effects: %v", p, effects, report))
		case p.GetOutcome() == "unknown" && !slices.ContainsFunc(m.runs, func(s *handlerRun) bool { return !s.refused }) &&
			!a.w.was(anyFault|workersDown, j.began.Add(-recoveryTime), ended.Add(callTimeout)) && len(a.w.deploysSince(j.began)) == 1:
			errs = append(errs, violated("only an entity that may have executed a job is unknown", "{%v}: %v", p, report))
		}
	}
	slices.SortFunc(times, time.Time.Compare)
	if burst := 5*j.rate + 1; len(times) > burst { // a call that is delayed for more than five seconds is not started
		for i, t := range times[burst:] {
			if t.Sub(times[i]) < time.Second {
				errs = append(errs, violated("a job keeps its rate", "%d commands ran within %v: %v", burst+1, t.Sub(times[i]), report))
			}
		}
	}
	n := report.GetCounts()
	problems := n.GetRejected() + n.GetFailed() + n.GetUnknown()
	all := n.GetExecuted() + n.GetSkipped() + problems
	if least > n.GetExecuted()+n.GetUnknown() || most < n.GetExecuted() || all > population || uint64(len(report.GetProblems())) != problems ||
		report.GetState() == nodev1.Job_DONE && all < a.survivors(j) || !j.kind.deletes && !j.rewrite && n.GetSkipped() > 0 {
		errs = append(errs, violated("a job reaches every entity, and counts each once", "it took effect on %d to %d entities: %v", least, most, report))
	}
	return errors.Join(errs...)
}

// checkFailures requires that a job lists as many entities for a retry as it has counted.
func (a *application) checkFailures(report *nodev1.Job) error {
	counted := report.GetCounts().GetFailed() + report.GetCounts().GetUnknown()
	if counted == 0 {
		return nil
	}
	listed, err := list[nodev1.JobProblem](a.w, "jobs", "failures", report.GetSpec().GetName())
	if err == nil && uint64(len(listed)) != counted {
		return violated("a job lists all its failures", "%v has only %v", report, listed)
	}
	return err
}

// survivors returns the number of entities that have existed since before a job began.
func (a *application) survivors(j *job) (n uint64) {
	for i := range population {
		for s := a.entities[entity.Ref{Tenant: tenants()[0], Kind: j.kind.name, ID: idOf(i)}].present; s != nil; s = s.parent {
			if s.confirmedAt.Before(j.began) {
				n++
				break
			}
		}
	}
	return n
}
