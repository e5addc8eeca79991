package entitytest

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"writ/actors/apps/saga"
	"writ/actors/entity"
	"writ/base/model"
	"writ/base/record"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// defaultMaxFailures limits the failures in one run, because a saga that tries again makes a new request after each.
	defaultMaxFailures = 3
	// sagaPatience is how long FinishSagas waits after the last deadline. It exceeds the longest pause of a sink.
	sagaPatience = 2 * time.Hour
)

// ExploreFailures tests sagas against every failure. Each run has a new world, in which it calls begin,
// [World.FinishSagas], and then check. Let begin send its commands with [Start], and let check verify what must hold
// however the sagas have ended.
//
// The first run has no failures. For each of its requests to an entity or a sink, there is then a run in which the
// request is refused, one in which it arrives after its deadline, one in which its answer does, and one in which its
// reply is lost. Requests that appear only after a failure, such as undos, are explored in the same way, with up to
// three failures in a run. After a refusal, each later request is refused as well, which tests the undos of a recovery
// step. A request is not refused if that would need an operator, as an undo's refusal does. Each run that has made new
// requests is also repeated with a crash before and after each commit.
//
// ExploreFailures stops at the first run that fails, and prints its failures and commits. If all pass, it names the
// steps and undos that never ran on the standard error, and warns there of a saga that no run has finished.
func ExploreFailures(t *testing.T, kinds func() []entity.Definer, begin, check func(*testing.T, *World)) {
	t.Helper()
	ExploreFailuresWith(t, kinds, begin, check, ExploreOptions{})
}

// ExploreOptions holds the options of [ExploreFailuresWith].
type ExploreOptions struct {
	// Setup prepares each run's world before begin is called. Its requests do not fail, and the node does not crash.
	Setup func(*testing.T, *World)
	// MustFinish fails the test if no run has finished a saga that begin has started. A check that a saga is either
	// complete or undone proves little if it is always undone.
	MustFinish bool
	// MaxFailures limits the failed requests in one run. The default is 3. With 1, a saga that retries needs far fewer runs.
	MaxFailures int
}

// ExploreFailuresWith is [ExploreFailures] with options.
func ExploreFailuresWith(t *testing.T, kinds func() []entity.Definer, begin, check func(*testing.T, *World), options ExploreOptions) {
	t.Helper()
	Driver{}.ExploreFailures(t, kinds, begin, check, options)
}

// ExploreFailures is like [ExploreFailuresWith].
func (d Driver) ExploreFailures(t *testing.T, kinds func() []entity.Definer, begin, check func(*testing.T, *World), options ExploreOptions) {
	t.Helper()
	covered := &coverage{sagas: map[string]*sagaCoverage{}, open: map[timerName]*recordv1.Saga{}}
	warned := &warnings{}
	runWith := func(plan []failure, crashAt uint64) (made *injector, boundaries uint64) {
		boundaries = d.run(t, crashAt, kinds, func(t *testing.T, w *World) {
			t.Helper()
			made, w.runLog.epilogue = w.injector, describePlan(plan, crashAt)
			w.runLog.warnings = warned
			if options.Setup != nil {
				options.Setup(t, w)
				w.Quiesce()
				w.scheduler.between(func() { made.spared = w.boundaries })
			}
			made.arm(plan, covered)
			begin(t, w)
			w.FinishSagas()
			if plan == nil && crashAt == 0 && made.isIdle() {
				t.Fatal("no request was made, so there is no failure to test: see below whether the saga's command was rejected, or a signal is missing")
			}
			check(t, w)
		})
		return made, boundaries
	}
	seen := map[requestID]bool{}
	for plans := [][]failure{nil}; len(plans) > 0; plans = plans[1:] {
		plan := plans[0]
		made, boundaries := runWith(plan, 0)
		if plan != nil && made.lastHit == 0 {
			t.Fatalf("%s. But that request was not made again: use the same ids and a new fake of each external system in every run", describePlan(plan, 0))
		}
		fresh := plan == nil || slices.ContainsFunc(made.requests, func(r *request) bool { return !seen[r.id] })
		if len(plan) < cmp.Or(options.MaxFailures, defaultMaxFailures) {
			for _, f := range furtherFailures(plan, made.requests, seen, fresh) {
				plans = append(plans, append(slices.Clip(plan), f))
			}
		}
		for _, r := range made.requests {
			seen[r.id] = true
		}
		if d.Progress != nil {
			d.Progress(len(plans) - 1)
		}
		for at := max(made.lastHit, made.spared) + 1; at <= boundaries && fresh; at++ {
			runWith(plan, at)
		}
	}
	unrun, unfinished := covered.gaps()
	for _, text := range unrun {
		fmt.Fprintf(os.Stderr, "writ: note: %s\n", text)
	}
	for _, text := range unfinished {
		if options.MustFinish {
			t.Error(text)
		} else {
			warned.print(text)
		}
	}
}

// furtherFailures returns the failures to add to a plan, given the requests of its run. A request that an earlier run
// has seen is only refused again, and only where the saga may have reached it by another branch, with other undos.
func furtherFailures(plan []failure, requests []*request, seen map[requestID]bool, fresh bool) (further []failure) {
	branched, later := fresh || len(plan) == 1 && plan[0].how == refused, false
	for _, r := range requests {
		for _, how := range r.mishaps() {
			if !seen[r.id] || how == refused && branched && later {
				further = append(further, failure{r.id, how})
			}
		}
		later = later || len(plan) > 0 && r.id == plan[len(plan)-1].of
	}
	return further
}

func describePlan(plan []failure, crashAt uint64) string {
	var parts []string
	for _, f := range plan {
		parts = append(parts, f.String())
	}
	if crashAt > 0 {
		parts = append(parts, "the node crashes")
	}
	if parts == nil {
		return "this run has no injected failure"
	}
	return "in this run, " + strings.Join(parts, ", and ")
}

// FinishSagas lets time pass until all sagas have ended, no reply is pending, and no event waits. The test fails if a
// saga needs an operator, or is still open two hours after its last deadline.
func (w *World) FinishSagas() {
	w.t.Helper()
	w.Quiesce()
	for began, last := time.Now(), time.Now(); !w.t.Failed(); w.Advance(max(50*time.Millisecond, time.Since(began)/4)) {
		var open openWork
		w.do(func() error { return open.find(w) })
		if latest := time.Unix(0, open.latest); latest.After(last) {
			last = latest
		}
		over := open.stuck || time.Since(last) > sagaPatience
		if len(open.sagas) == 0 && (over || !open.waits) {
			return
		}
		if over {
			w.t.Fatal(strings.Join(open.sagas, "\n"))
		}
	}
	w.t.FailNow()
}

// openWork is what FinishSagas waits for.
type openWork struct {
	sagas  []string // their descriptions
	stuck  bool
	waits  bool  // a reply, a request or an event is pending
	latest int64 // the last deadline, in Unix nanoseconds
}

func (o *openWork) find(w *World) error {
	lanes, err := w.openLanes()
	if err != nil {
		return err
	}
	o.waits, o.latest = len(lanes) > 0, w.injector.lastDelay()
	return w.store.TimersAfter(entity.Ref{}, "", math.MaxInt, func(_ string, ref entity.Ref, name string, timer *recordv1.Timer) {
		switch record.RoleOf(name, timer) {
		case record.OpenSaga:
			s := timer.GetSaga()
			o.latest = max(o.latest, s.GetDeadline(), s.GetSteps()[len(s.GetSteps())-1].GetUntil())
			o.addSaga(w, ref, timer)
		case record.PostponedRequest:
			o.waits, o.latest = true, max(o.latest, timer.GetRequest().GetDeadline())
		case record.PendingReply:
			if timer.GetReply().GetSaga() == "" {
				o.waits, o.latest = true, max(o.latest, timer.GetDue())
			}
		case record.OrdinaryTimer, record.Schedule, record.EndedSaga, record.KeyClaim:
		}
	})
}

func (o *openWork) addSaga(w *World, ref entity.Ref, timer *recordv1.Timer) {
	status := saga.StatusOf(timer, nil, func(string, string) *recordv1.Lane { return nil }) // a parked lane is a fault already
	words := []string{fmt.Sprintf("saga %s of %v is %s at step %s, and waits for %s", timer.GetMessage().GetType(), ref, status.State, status.Step, status.WaitsFor), status.Problem, status.Reason}
	for _, at := range saga.Pending(timer.GetSaga()) {
		lane := persistence.LaneName{Source: ref, Destination: entity.Ref{Tenant: ref.Tenant, Kind: at.Call.GetKind(), ID: at.Call.GetId()}}
		words = append(words, at.Call.GetRefusal().GetReason())
		if why := w.network.waits(lane).why; why != nil {
			words = append(words, why.Error())
		}
	}
	o.sagas = append(o.sagas, strings.Join(slices.DeleteFunc(words, func(s string) bool { return s == "" }), ": "))
	o.stuck = o.stuck || status.State == saga.Stuck
}

// noteRequests tells the injector of the requests in a commit that has just been applied.
func (w *World) noteRequests(commit *recordv1.Commit) {
	if !w.injector.isArmed() {
		return
	}
	registry := w.node.Load().registry
	if def := registry.Kind(commit.GetEntity().GetKind()); def != nil {
		w.injector.covered.committed(def, commit, w.store)
		w.injector.noteWork(len(commit.GetRows()) > 0, isSaga(def.Command(commit.GetKey().GetCommandType())))
	}
	for _, row := range commit.GetRows() {
		lane, r := laneOf(row), &request{row: row, answered: true, refusable: true}
		switch from := registry.Kind(lane.Source.Kind); {
		case row.GetRequest().GetControl() != nil && row.GetRequest().GetCall() == 0: // a notice to a child is no request
			continue
		case row.GetRequest().GetSaga() != "":
			r.refusable = w.survivesRefusal(lane.Source, row.GetRequest().GetSaga())
		case row.GetRequest() != nil:
		case from != nil && registry.Kind(lane.Destination.Kind) == nil && !row.GetCopy():
			r.answered = from.WantsAnswer(lane.Destination.Kind, row.GetEvent().GetType())
			r.refusable = r.answered
		default:
			continue
		}
		w.injector.note(r, w.boundaries)
	}
}

// survivesRefusal reports whether a saga, and those that have requested it, need no operator if its current
// requests are refused.
func (w *World) survivesRefusal(ref entity.Ref, id string) bool {
	timer, _ := w.store.Timer(ref, model.OpenSagaPrefix+id) // the final audit reports a store that cannot be read
	s := timer.GetSaga()
	if s == nil || s.GetState() != recordv1.Saga_RUNNING || s.GetIrreversible() && s.GetSteps()[len(s.GetSteps())-1].GetOtherwise() == "" {
		return false
	}
	parent := s.GetRequestedBy()
	return parent.GetRequest().GetSaga() == "" || w.survivesRefusal(laneOf(parent).Source, parent.GetRequest().GetSaga())
}

func isSaga(command *entity.Handler) bool { return command != nil && command.Saga != nil }

func hasSagas(registry *entity.Registry) bool {
	for def := range registry.All() {
		if slices.ContainsFunc(def.Commands(), func(name string) bool { return isSaga(def.Command(name)) }) {
			return true
		}
	}
	return false
}
