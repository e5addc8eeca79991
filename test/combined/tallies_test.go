package combined

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	v1 "writ/proto/writ/combined/v1"
	"writ/test/check"
)

const (
	tallyKind entity.Name[*v1.Desk] = "tally"

	tallyApp    = "tallies"
	tallyWindow = 5 * time.Minute
	// lastTally gets an event for each command of the other tallies.
	lastTally = "all"
)

// tallies is an app whose handlers run in workers. It has two versions, each of which always has a worker, because
// a restore can bring back either.
type tallies struct {
	defaults
	// Only the driver uses these fields.
	manifests [2]string
	stop      [2]func()
	down      bool

	mu   sync.Mutex
	sent []*request
}

func (*tallies) kinds(release) []entity.Definer { return nil }

func (*tallies) app(version int) worker.App {
	k := tallyKind.Kind(entity.Window(tallyWindow), entity.Schema(uint32(1+version)))
	add := func(counts map[string]int64, cause string) map[string]int64 {
		if counts == nil {
			counts = map[string]int64{}
		}
		counts[cause]++
		return counts
	}
	entity.Handle(k, func(c *entity.Context, s *v1.Desk, cmd *v1.Request) (*v1.Effect, error) {
		s.Requested = add(s.GetRequested(), cmd.GetCause())
		c.Emit(tallyKind.To(lastTally), &v1.Credit{Cause: cmd.GetCause()})
		return &v1.Effect{Sequence: int64(len(s.GetRequested()))}, nil
	})
	entity.On(k, func(_ *entity.Context, s *v1.Desk, event *v1.Credit) error {
		s.Approved = add(s.GetApproved(), event.GetCause())
		return nil
	})
	return worker.App{Name: tallyApp, Kinds: []entity.Definer{k}}
}

func (t *tallies) setUp(w *world) {
	for version := range t.manifests {
		line, err := t.app(version).Manifest()
		w.must(err)
		t.manifests[version], t.stop[version] = w.writeFile(fmt.Sprint("manifest", version), string(line)), t.start(w, version)
	}
	w.must(w.eventually(time.Second, func() error { return w.writ("deploy", "--file", t.manifests[0]).err() }))
}

// start runs a worker until stop is called, which lets it finish its tasks.
func (t *tallies) start(w *world, version int) (stop func()) {
	cfg := worker.Config{Token: operatorToken, Name: w.newCause("worker"), Logger: slog.New(slog.DiscardHandler)}
	for _, address := range w.addresses(httpPort) {
		cfg.URLs = append(cfg.URLs, "http://"+address)
	}
	ctx, stop := context.WithCancel(w.ctx)
	go func() {
		if err := worker.Run(ctx, cfg, t.app(version)); err != nil {
			w.report(violated("a worker does not exit by itself", "%v", err))
		}
	}()
	return stop
}

func (t *tallies) clients(w *world) []func(*user) {
	return []func(*user){func(u *user) {
		cause := w.newCause("tally")
		q := newRequest(entity.Ref{Tenant: "default", Kind: string(tallyKind), ID: pick(u.Rand, "t1", "t2", "t3")}, cause, &v1.Request{Cause: cause}, tallyWindow)
		for range 1 + u.IntN(2) { // a duplicate must get the same reply
			w.submit(q, callTimeout)
		}
		t.mu.Lock()
		t.sent = append(t.sent, q)
		t.mu.Unlock()
		u.wait(2 * time.Second)
	}}
}

func (t *tallies) check(w *world) error {
	states := map[string]*v1.Desk{}
	for _, id := range []string{"t1", "t2", "t3", lastTally} {
		var err error
		if states[id], _, err = get(w, tallyKind, "default", id); err != nil {
			return err
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, q := range t.sent {
		times, applied := states[q.ID].GetRequested()[q.cause], states[lastTally].GetApproved()[q.cause]
		w.checkEffects(q, times)
		if applied > 1 || applied != times && q.verdict == check.Executed && !w.ever(unrelatedCuts) {
			return violated("an event is applied exactly once", "%v took effect %d times, and its event %d times", q, times, applied)
		}
	}
	return nil
}

func (w *world) tallies() *tallies {
	return w.features[slices.IndexFunc(w.features, func(f feature) bool { _, ok := f.(*tallies); return ok })].(*tallies)
}

// deployApp replaces the worker of a version, and deploys that version or the previous one. It is no fault, so no
// command may fail because of it.
func deployApp(w *world, r *rand.Rand) {
	t, version, back := w.tallies(), r.IntN(2), r.IntN(3) == 0
	if !t.down {
		stop := t.stop[version]
		t.stop[version] = t.start(w, version)
		w.pass(between(r, time.Second, 3*time.Second))
		stop()
	}
	began, args := time.Now(), []string{"deploy", "--file", t.manifests[version], "--wait", "20s"}
	if w.writ(args...).status != 0 && w.healthySince(began) {
		w.report(violated("a healthy cluster completes a deploy", "%v", w.writ("apps", "list")))
	}
	w.describe("version %d of the app is deployed", version)
	if back {
		w.describe("and rolled back: %v", w.writ("deploy", "--back", tallyApp))
	}
}

// killWorkers ends all workers in the middle of their tasks, and starts new ones later.
func killWorkers(w *world, r *rand.Rand) {
	t, duration := w.tallies(), faultDuration(r)
	if t.down {
		return
	}
	w.describe("the workers are down for %v", duration)
	t.down = true
	w.inject(faulty, duration, func() { t.down, t.stop = false, [2]func(){t.start(w, 0), t.start(w, 1)} })
	w.network.resetHTTP()
	for _, stop := range t.stop {
		stop()
	}
}
