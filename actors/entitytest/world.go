package entitytest

import (
	"context"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/actors/worker"
	"writ/base/model"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

const (
	// maxQuiesce limits the virtual time of a Quiesce, because timers can keep events flowing for ever.
	maxQuiesce = 10 * time.Minute
	// maxWait limits how long a test may stay blocked, in virtual time. Without a limit, a stuck test would
	// never fail, because the virtual clock would keep advancing.
	maxWait = time.Hour
)

// World is a cluster in virtual time. Call its methods from the test's goroutine; its client
// may be used from any.
type World struct {
	t         *testing.T
	seed      uint64
	began     time.Time
	store     *persistence.Store
	scheduler *scheduler
	network   *network
	runLog    *runLog
	external  *external
	injector  *injector
	client    *client.Client
	watchdog  *time.Timer
	releases  []func()
	sent      int // the number of calls of SendFrom
	node      atomic.Pointer[node]
	index     atomic.Uint64 // the index of the last log entry

	// Only the scheduler's goroutine uses these fields.
	kinds      func() []entity.Definer
	boundaries uint64
}

func newWorld(t *testing.T, seed uint64, kinds func() []entity.Definer) *World {
	t.Helper()
	w := &World{t: t, seed: seed, kinds: kinds, began: time.Now(), scheduler: newScheduler(seed), runLog: newRunLog(t), injector: &injector{}}
	w.external = newExternal(w.runLog, w.injector)
	w.network = &network{world: w, postponed: map[persistence.LaneName]notYet{}}
	t.Cleanup(w.runLog.print)

	var err error
	w.store, err = persistence.Create(persistence.Config{
		Path: filepath.Join(t.TempDir(), "shard"), ClusterID: nodeName, Range: sharding.Split(1)[0],
		Epoch: epoch, Generation: 1, GenerationWidth: time.Hour, FlushInterval: never, Throwaway: true,
	})
	w.must(err)
	t.Cleanup(func() { w.must(w.store.Close()) })

	life, end := context.WithCancel(context.Background())
	go w.scheduler.run(life, w.commit)
	t.Cleanup(func() {
		w.network.close()
		w.scheduler.between(func() { w.stop(nil); end() })
	})
	w.do(w.start)
	w.do(w.network.serve)

	w.client, err = w.network.connect()
	w.must(err)
	w.watchdog = time.AfterFunc(maxWait, func() {
		t.Errorf("the test has waited for %v of the world's time, so its client is closed; to let time pass, call Advance", maxWait)
		_ = w.client.Close()
	})
	t.Cleanup(func() {
		w.watchdog.Stop()
		_ = w.client.Close() // the code under test may have closed it
	})
	return w
}

func (w *World) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// do runs a task while nothing else runs in the world, and fails the test if the task fails.
func (w *World) do(task func() error) {
	w.t.Helper()
	var err error
	w.scheduler.between(func() { err = task() })
	w.must(err)
}

func (w *World) changes() uint64 { return w.store.Meta().GetCounters().GetChanges() }

// Client returns the production client, connected to this world.
func (w *World) Client() *client.Client { return w.client }

// Seed returns the seed of this run. Use it for the test's own random choices.
func (w *World) Seed() uint64 { return w.seed }

// Quiesce delivers events until all are applied. It also rebuilds read models, and removes journal entries
// that are past their retention. It does not wait for events that are parked, or blocked by [World.Hold]. If
// an event's handler has returned NotYet, Quiesce retries the event only if some state has changed since
// then.
func (w *World) Quiesce() {
	w.t.Helper()
	w.watchdog.Reset(maxWait)
	for began := time.Now(); ; time.Sleep(5 * time.Millisecond) {
		var moving *persistence.LaneName
		w.do(func() (err error) {
			moving, err = w.moving()
			return err
		})
		if moving == nil && !w.maintainJournals() {
			return
		}
		if moving == nil && time.Since(began) > maxQuiesce {
			w.t.Fatalf("it is not quiet after %v: a read model is still being rebuilt", maxQuiesce)
		}
		if time.Since(began) > maxQuiesce {
			w.t.Fatalf("it is not quiet after %v: events are still on their way from %v to %v", maxQuiesce, moving.Source, moving.Destination)
		}
	}
}

func (w *World) openLanes() ([]persistence.LaneState, error) {
	return w.store.LanesOf(persistence.OpenLanes, persistence.LaneName{}, math.MaxInt)
}

// moving returns a lane that will make progress without the test's help, or nil if there is none.
func (w *World) moving() (*persistence.LaneName, error) {
	lanes, err := w.openLanes()
	for _, l := range lanes {
		switch waits := w.network.waits(l.LaneName); {
		case sink.AwaitsDefinition(l.Destination.Kind, l.Lane) && w.node.Load().sinks.MayBe(l.Destination.Kind):
			// Resume the lane in another goroutine. This function runs on the scheduler's goroutine, which
			// must be free to commit the change.
			go w.resume(l.LaneName)
			return &l.LaneName, nil
		case l.Lane.GetStatus() != recordv1.Lane_ACTIVE || w.scheduler.holds(l.Destination.Kind) || w.injector.delays(l.LaneName):
		case waits.why == nil:
			return &l.LaneName, nil
		case waits.changes != w.changes():
			// The destination's handler returned NotYet for the lane's event, but some state has changed
			// since then. Make the lane retry now, instead of after a backoff that may last minutes.
			w.node.Load().runtime.RoutesChanged()
			return &l.LaneName, nil
		}
	}
	return nil, err
}

// resume resumes a lane that was parked because its sink had no definition, as a real node does once the sink
// is defined. If that fails, Quiesce tries again.
func (w *World) resume(l persistence.LaneName) {
	_ = w.node.Load().runtime.UpdateLane(w.t.Context(), 0, &recordv1.LaneUpdate{
		Source: model.RecordRef(l.Source), Destination: model.RecordRef(l.Destination), Change: &recordv1.LaneUpdate_Resume{Resume: true},
	})
}

// Advance moves the virtual clock forward by d, and calls [World.Quiesce] before and after. As the clock
// moves, each timer fires at its due time, and idempotency keys are forgotten once their window has passed.
func (w *World) Advance(d time.Duration) {
	w.t.Helper()
	if d < 0 {
		w.t.Fatalf("Advance(%v): the clock moves only forward", d)
	}
	w.Quiesce()
	w.watchdog.Stop()
	time.Sleep(d)
	w.Quiesce()
}

// Hold keeps events from reaching a kind or a sink, until release is called or the test ends. After
// [World.RunFunctions], a held sink is like an unavailable receiver, so its requests expire at their deadlines.
func (w *World) Hold(kind string) (release func()) {
	w.t.Helper()
	if n := w.node.Load(); !n.sinks.MayBe(kind) {
		_, err := n.registry.Find(kind)
		w.must(err)
	}
	hold := func(by int) { w.scheduler.between(func() { w.scheduler.hold(kind, by) }) }
	if w.external.functions.enabled() && w.external.sinks[kind] != "" {
		hold = func(by int) {
			w.scheduler.between(func() { w.external.functions.hold(kind, by) })
			w.retrySinks()
		}
	}
	hold(+1)
	release = sync.OnceFunc(func() { hold(-1) })
	w.releases = append(w.releases, release)
	return release
}

// Crash kills the node and immediately starts another, which has only the
// committed data.
func (w *World) Crash() {
	w.t.Helper()
	w.Outage(0)
}

// Outage crashes the node, and restarts it after d of virtual time. Timers cannot fire in between.
func (w *World) Outage(d time.Duration) {
	w.t.Helper()
	w.watchdog.Stop()
	defer w.watchdog.Reset(maxWait)
	w.do(func() error {
		w.runLog.note("CRASH by the test")
		w.stop(nil)
		time.Sleep(d)
		return w.start()
	})
}

// Deploy replaces the kinds, as deploying a new binary does. The new kinds see
// the states, timers and pending events that the old ones left.
func (w *World) Deploy(kinds func() []entity.Definer) {
	w.t.Helper()
	w.deploy(kinds, nil)
}

// deploy replaces the kinds, and the given sink functions with them.
func (w *World) deploy(kinds func() []entity.Definer, functions []worker.SinkFunction) {
	w.t.Helper()
	registry, err := idleReaders().NewRegistry(kinds()...)
	w.must(err)
	w.do(func() error {
		w.runLog.note("DEPLOY")
		w.stop(nil)
		w.kinds = kinds
		if functions != nil {
			w.external.functions.add(functions)
		}
		w.external.publish(registry)
		return w.start()
	})
	w.do(w.network.serve)
	w.Quiesce()
}

// Redeliver checks that duplicates have no effect. It calls [World.Quiesce], and then resends every event
// that was applied and every command that has an idempotency key. The test fails if that changes anything.
func (w *World) Redeliver() {
	w.t.Helper()
	w.Quiesce()
	before, n := w.changes(), w.node.Load()
	for _, event := range w.runLog.emitted() {
		name := laneOf(event)
		lane, err := w.store.Lane(name.Source, name.Destination)
		if err == nil && event.GetLaneSequence() <= lane.GetConfirmed() {
			_, err = w.network.deliver(w.t.Context(), &nodev1.DeliverRequest{Rows: []*recordv1.Row{event}})
		}
		if entity.ReasonOf(err) == entity.NotExecuted && w.store.UsesPurge() {
			// This refusal is expected: once a deleted entity's lane has been purged, late copies of its
			// events are refused.
			err = nil
		}
		w.must(err)
	}
	for _, req := range w.network.commands() {
		if n.recognizes(req) {
			// An error such as EXPIRED is fine. Only a change of data fails the test.
			_, _ = n.runtime.Forward(w.t.Context(), req.ForwardRequest)
		}
	}
	if after := w.changes(); after != before {
		w.t.Errorf("events and commands that came again have made %d changes", after-before)
	}
}

// conclude runs the final checks of a test. It ends every [World.Hold], calls [World.Redeliver], reports the
// events that are still undelivered, and audits the store.
func (w *World) conclude() {
	w.t.Helper()
	for _, release := range w.releases {
		release()
	}
	w.Redeliver()
	lanes, err := w.openLanes()
	w.must(err)
	for _, l := range lanes {
		if why := w.network.waits(l.LaneName).why; why != nil && w.external.functions.stall(l.LaneName) != unserved {
			w.runLog.fault(fmt.Sprintf("at the end an event from %v still waits for %v: %v", l.Source, l.Destination, why))
		}
	}
	audit, err := w.store.Audit(w.t.Context())
	w.must(err)
	for _, finding := range audit.Findings {
		w.t.Errorf("audit: %s", finding)
	}
	w.runLog.conclude()
}
