package combined

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/actors/entity"
	v1 "writ/proto/writ/combined/v1"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	parcelKind entity.Name[*v1.Desk] = "parcel"

	// parcelWindow is shorter than most pauses of a job.
	parcelWindow = 30 * time.Second
	keptParcels  = 12
)

// batches has entities that batch jobs send a private command to. Some of them always exist, and a client
// creates and deletes the others.
type batches struct {
	defaults
	w *world
}

func newBatches() *batches { return &batches{} }

func (b *batches) kinds(release) []entity.Definer {
	k := parcelKind.Kind(entity.Window(parcelWindow))
	entity.Handle(k, func(_ *entity.Context, _ *v1.Desk, cmd *v1.Open) (*v1.Open, error) { return cmd, nil })
	entity.Handle(k, func(c *entity.Context, _ *v1.Desk, cmd *v1.Close) (*v1.Close, error) {
		c.Delete()
		return cmd, nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Desk, cmd *v1.Approve) (*v1.Approve, error) {
		if !c.Exists() {
			b.w.report(violated("a job does not recreate a deleted entity", "job %s ran on parcel %s", c.Caller().Job, c.ID()))
		}
		if s.Approved == nil {
			s.Approved = map[string]int64{}
		}
		s.Approved[c.Caller().Job]++
		return cmd, nil
	}, entity.Private())
	return []entity.Definer{k}
}

func parcel(id string) entity.Ref {
	return entity.Ref{Tenant: "default", Kind: string(parcelKind), ID: id}
}

func (b *batches) setUp(w *world) {
	b.w = w
	for i := range keptParcels {
		w.must(w.writ("submit", "--kind", string(parcelKind), "--id", fmt.Sprint("kept", i), "--key", "create", "--command", "writ.combined.v1.Open").err())
	}
}

func (*batches) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		ref, cause := parcel(pick(u.Rand, "passing0", "passing1")), w.newCause("parcel")
		w.submit(newRequest(ref, cause, &v1.Open{Cause: cause}, parcelWindow), callTimeout)
		u.wait(between(u.Rand, time.Second, 8*time.Second))
		w.submit(newRequest(ref, w.newCause("parcel"), &v1.Close{}, parcelWindow), callTimeout)
		u.wait(between(u.Rand, time.Second, 8*time.Second))
	}}
}

// runJob starts a slow job, so that the next actions happen while it runs. It may pause or cancel the job.
func runJob(w *world, r *rand.Rand) {
	name, then := w.newCause("job"), pick(r, "", "", "pause", "pause", "cancel")
	delay, duration := between(r, time.Second, 6*time.Second), between(r, time.Second, 5*parcelWindow)
	args := []string{"entities", "send", "--command", "writ.combined.v1.Approve"}
	if r.IntN(5) == 0 {
		args = []string{"entities", "rewrite"}
	}
	args = append(args, "--kind", string(parcelKind), "--name", name, "--rate", pick(r, "1", "1", "4"), "--detach")
	w.describe("writ %s", strings.Join(args, " "))
	began := time.Now()
	if out := w.writ(args...); out.status != 0 && w.healthySince(began) && !strings.Contains(out.stderr, "are unfinished") {
		w.report(violated("an operation succeeds in a healthy cluster", "%v", out))
	}
	if then == "" {
		return
	}
	w.pass(delay)
	w.describe("writ jobs %s %s", then, name)
	w.writ("jobs", then, name) // the job may have ended
	if then == "pause" {
		w.inject(0, duration, func() { w.writ("jobs", "resume", name) })
	}
}

func (*batches) check(w *world) error {
	out, listed := w.writ("jobs", "list", "--json"), &nodev1.ListJobsResponse{}
	if err := out.err(); err != nil {
		return err
	}
	if err := protojson.Unmarshal([]byte(out.stdout), listed); err != nil {
		return err
	}
	for _, job := range listed.GetJobs() {
		if job.GetState() == nodev1.Job_PAUSED {
			w.writ("jobs", "resume", job.GetSpec().GetName())
		}
	}
	if i := slices.IndexFunc(listed.GetJobs(), func(job *nodev1.Job) bool { return job.GetState() < nodev1.Job_CANCELLED }); i >= 0 {
		return violated("a job ends in a healthy cluster", "%v", listed.GetJobs()[i])
	}
	if len(listed.GetJobs()) == 0 {
		return nil
	}
	reached := map[string]uint64{}
	for i := range keptParcels {
		state, _, err := get(w, parcelKind, "default", fmt.Sprint("kept", i))
		if err != nil {
			return err
		}
		for name, times := range state.GetApproved() {
			if reached[name]++; times != 1 {
				w.report(violated("a job takes effect once per entity", "job %s ran %d times on parcel kept%d", name, times, i))
			}
		}
	}
	for _, job := range listed.GetJobs() {
		n, name := job.GetCounts(), job.GetSpec().GetName()
		switch restored := w.was(rolledBack|unrelatedCuts, job.GetStartedAt().AsTime().Add(-time.Minute), time.Now()) || w.ever(unrelatedCuts); {
		case restored || job.GetSpec().GetRewrite():
		case job.GetState() == nodev1.Job_INTERRUPTED && !w.ever(rolledBack), n.GetFailed()+n.GetRejected() > 0:
			w.report(violated("a job reports true outcomes", "%v", job))
		case reached[name] > n.GetExecuted()+n.GetUnknown(), job.GetState() == nodev1.Job_DONE && reached[name]+n.GetUnknown() < keptParcels:
			w.report(violated("a job reaches every entity, and counts each", "%d of %d parcels were reached by %v", reached[name], keptParcels, job))
		case job.GetState() == nodev1.Job_DONE && n.GetUnknown() > 0 && !w.ever(faulty):
			w.report(violated("a pause leaves no outcome unknown", "%v", job))
		default:
			w.count("jobs checked")
		}
	}
	return nil
}
