package actors_test

import (
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	largeState = 100_000
	workBudget = 4 << 20 // each of its four pools admits three large states
)

// documents is a kind with large states. A positive number sets the size of the state, and an event or a
// timer adds a byte. The text "timer" sets a timer, "large" sends large events to a sink, "hang" blocks
// until the channel is closed, and any other text names the "kind/id" to emit to. An event to a new document
// waits for the channel too, and then fills it.
func documents(hang <-chan struct{}) *entity.Kind[*text] {
	k := entity.NewKind[*text]("doc")
	entity.Handle(k, func(_ *entity.Context, s *text, size *num) (*flag, error) {
		s.Value += strings.Repeat("x", int(size.GetValue()))
		return &flag{}, nil
	})
	entity.Handle(k, func(c *entity.Context, _, cmd *text) (*flag, error) {
		switch what := cmd.GetValue(); what {
		case "timer":
			c.SetTimer("t", entity.Timer{At: c.Time().Truncate(time.Hour).Add(time.Hour), Command: &num{Value: 1}})
		case "large":
			for i := range 40 {
				c.Emit(entity.To(outlet.Kind, fmt.Sprint(i)), &text{Value: strings.Repeat("x", largeState)})
			}
		case "hang":
			<-hang
		default:
			for to := range strings.FieldsSeq(what) {
				kind, id, _ := strings.Cut(to, "/")
				c.Emit(entity.To(kind, id), &num{Value: 1})
			}
		}
		return &flag{}, nil
	})
	entity.On(k, func(_ *entity.Context, s *text, _ *num) error {
		if s.GetValue() == "" {
			<-hang
			s.Value = strings.Repeat("x", largeState)
		}
		s.Value += "x"
		return nil
	})
	return k
}

// loadCounter counts the large states that the runtime reads.
type loadCounter struct {
	actors.Store
	loads *atomic.Int64
}

func (s loadCounter) EntityWithin(ref entity.Ref, limit int64) (*recordv1.EntityRecord, int64, error) {
	rec, size, err := s.Store.EntityWithin(ref, limit)
	if len(rec.GetState().GetData()) >= largeState {
		s.loads.Add(1)
	}
	return rec, size, err
}

// budgetWorld is a world with a memory budget and some large documents, none of which is in memory.
type budgetWorld struct {
	*world
	loads atomic.Int64
	hang  chan struct{}
}

func newBudgetWorld(t *testing.T, docs int) *budgetWorld {
	t.Helper()
	w := &budgetWorld{hang: make(chan struct{})}
	w.world = newWorld(t, worldConfig{
		kinds: []entity.Definer{documents(w.hang), emitter("a"), kind("b", hooks{}), kind("c", hooks{})},
		wrap:  func(s actors.Store) actors.Store { return loadCounter{s, &w.loads} },
		change: func(c *actors.Config) {
			c.WorkBytes, c.IdleBytes = func() int64 { return workBudget }, func() int64 { return 1 << 20 }
			c.Retry = actors.Retry{First: 20 * time.Millisecond, Most: 5 * time.Second}
		},
	})
	for i := range docs {
		w.must(document(i), "fill", &num{Value: largeState})
	}
	w.newTerm()
	return w
}

func document(i int) entity.Ref { return ref("doc", fmt.Sprint(i)) }

func (w *budgetWorld) newTerm() {
	w.leaderships[0].end(nil)
	synctest.Wait()
	w.loads.Store(0)
	w.lead(0)
}

// emitTo returns the text that makes an emitter send to n entities of a kind.
func emitTo(kind string, first, n int) *text {
	var to strings.Builder
	for i := range n {
		fmt.Fprintf(&to, "%s/%d ", kind, first+i)
	}
	return &text{Value: to.String()}
}

// While no commit succeeds, only a few of the large states that have work are loaded, and small commands
// pass them. Afterwards all the work is done once.
func TestWorkWaitsForMemory(t *testing.T) {
	const docs = 40
	for name, start := range map[string]func(*budgetWorld){
		"events": func(w *budgetWorld) { w.must(ref("a", "1"), "k", emitTo("doc", 0, docs)) },
		"timers": func(*budgetWorld) { pause(time.Until(time.Now().Truncate(time.Hour).Add(time.Hour))) },
		"commands": func(w *budgetWorld) {
			for i := range docs {
				w.later(submitted{ref: document(i), key: "grow", command: &num{Value: 1}})
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
				w := newBudgetWorld(t, docs)
				for i := 0; name == "timers" && i < docs; i++ {
					w.must(document(i), "timer", &text{Value: "timer"})
				}
				w.newTerm()
				w.leaderships[0].holdOnly(func(r *recordv1.Record) bool { return r.GetCommit().GetEntity().GetKind() == "doc" })
				start(w)
				pause(2 * time.Second)
				if waiting, _ := w.rt.MemoryWaits(); w.loads.Load() > 3 || waiting < docs-3 {
					t.Errorf("%d large states were loaded at once, and %d wait", w.loads.Load(), waiting)
				}
				small := w.later(submitted{ref: ref("b", "small"), key: "k", command: &num{Value: 1}})
				synctest.Wait()
				if waiting, _ := w.rt.MemoryWaits(); waiting > docs-3 {
					t.Error("a small command waits behind the large ones")
				}
				w.leaderships[0].release()
				synctest.Wait()
				if bytes := w.rt.MemoryBytes(); bytes > 3<<20 {
					t.Errorf("the entities keep %d bytes after their work", bytes)
				}
				pause(2 * time.Second)
				for i := range docs {
					if rec, _ := w.stores[0].Entity(document(i)); len(rec.GetState().GetData()) != largeState+5 {
						t.Fatalf("document %d has %d bytes", i, len(rec.GetState().GetData()))
					}
				}
				if err := (<-small).err; err != nil || w.rt.ReservedBytes() != 0 {
					t.Errorf("%d bytes stay reserved; the small command: %v", w.rt.ReservedBytes(), err)
				}
			})
		})
	}
}

// Small messages whose handlers create large states do not overrun the budget, although all of them are admitted
// before the first has a result.
func TestCreatedDataWaitsForMemory(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		const docs, fit = 60, 8 + 3 // in the overdrawn pool of small work, and in that of large work
		w := newBudgetWorld(t, 0)
		w.leaderships[0].holdOnly(func(r *recordv1.Record) bool { return r.GetCommit().GetEntity().GetKind() == "doc" })
		w.must(ref("a", "1"), "k", emitTo("doc", 0, docs))
		pause(time.Second)
		for range docs {
			w.hang <- struct{}{}
			synctest.Wait()
		}
		close(w.hang)
		pause(2 * time.Second)
		if n := w.leaderships[0].waiting(); n == 0 || n > fit {
			t.Errorf("%d large commits are in flight", n)
		}
		w.leaderships[0].release()
		pause(10 * time.Second)
		for i := range docs {
			if rec, _ := w.stores[0].Entity(document(i)); rec.GetVersion() != 1 {
				t.Fatalf("document %d has version %d", i, rec.GetVersion())
			}
		}
	})
}

// Only a few handlers run at once, because each may create megabytes. Those that block make way for the next,
// but slowly while the heap is full.
func TestHandlersTakeTurns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		fit := int64(runtime.GOMAXPROCS(0))
		var started atomic.Int64
		var heapFull atomic.Bool
		hang := make(chan struct{})
		defer close(hang)
		k := kind("slow", hooks{command: func(*entity.Context, *num, string) error { started.Add(1); <-hang; return nil }})
		w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
			c.WorkBytes, c.Shed = func() int64 { return workBudget }, heapFull.Load
		}})
		heapFull.Store(true)
		for i := range 10 * fit {
			w.later(submitted{ref: ref("slow", fmt.Sprint(i)), key: "k", command: &text{}})
		}
		for _, want := range []int64{fit, 2 * fit} {
			pause(700 * time.Millisecond)
			if n := started.Load(); n != want {
				t.Fatalf("%d handlers run in a full heap, want %d", n, want)
			}
		}
		heapFull.Store(false)
		pause(200 * time.Millisecond)
		if n := started.Load(); n != 10*fit {
			t.Errorf("handlers that block have let only %d start", n)
		}
	})
}

// Timers that are due together start no more activations than a small budget holds.
func TestTimersFollowTheBudget(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		const sleepers, fit = 40, 16
		k := kind("sleeper", hooks{command: func(c *entity.Context, _ *num, what string) error {
			if what == "set" {
				c.SetTimer("t", entity.Timer{After: time.Hour, Command: &text{Value: "wake"}})
			}
			return nil
		}})
		w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) { c.WorkBytes = func() int64 { return fit * 16 << 10 } }})
		for i := range sleepers {
			w.must(ref("sleeper", fmt.Sprint(i)), "k", &text{Value: "set"})
		}
		w.lead(0)
		synctest.Wait()
		w.leaderships[0].hold()
		before := w.metrics.get("activations")
		pause(time.Hour + time.Second/2)
		if started := w.metrics.get("activations") - before; started == 0 || started > fit {
			t.Errorf("%d entities were started", started)
		}
		w.leaderships[0].release()
		pause(time.Second)
		if rec, _ := w.stores[0].Entity(ref("sleeper", fmt.Sprint(sleepers-1))); rec.GetVersion() != 2 {
			t.Errorf("the last entity has version %d", rec.GetVersion())
		}
	})
}

// One hot entity does not keep a copy of its large state for each waiting command, and reads wait too.
func TestHotEntityWaitsForMemory(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newBudgetWorld(t, 1)
		w.leaderships[0].hold()
		const calls = 30
		done := make(chan error, 3*calls)
		for i := range calls {
			go func() {
				_, err := w.submit(submitted{ref: document(0), key: fmt.Sprint(i), command: &num{Value: 1}})
				done <- err
			}()
			synctest.Wait() // the count below depends on the order in which commands and reads arrive
			for _, consistency := range []writv1.Consistency{writv1.Consistency_LINEARIZABLE, writv1.Consistency_STALE} {
				go func() {
					_, err := w.readWith(document(0), func(r *writv1.ReadRequest) { r.Consistency = consistency })
					done <- err
				}()
				synctest.Wait()
			}
		}
		synctest.Wait()
		if n := w.leaderships[0].waiting(); n > 3 {
			t.Errorf("%d calls are in progress", n)
		}
		w.leaderships[0].release()
		for range 3 * calls {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		synctest.Wait()
		if rec, _ := w.stores[0].Entity(document(0)); rec.GetVersion() != calls+1 || w.rt.ReservedBytes() != 0 {
			t.Errorf("version %d, and %d bytes stay reserved", rec.GetVersion(), w.rt.ReservedBytes())
		}
	})
}

// Handlers that hang do not keep their pool for good, and the end of a term answers the calls that wait.
func TestWaitForMemoryEnds(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newBudgetWorld(t, 4)
		for i := range 3 {
			w.later(submitted{ref: document(i), key: "hang", command: &text{Value: "hang"}})
		}
		synctest.Wait()
		grow := submitted{ref: document(3), key: "grow", command: &num{Value: 1}}
		waits := w.later(grow)
		synctest.Wait()
		w.newTerm()
		wantReason(t, (<-waits).err, entity.NotExecuted)
		waits = w.later(grow)
		pause(15 * time.Second)
		if len(waits) == 0 || (<-waits).err != nil {
			t.Error("hanging handlers block another entity")
		}
		close(w.hang)
		synctest.Wait()
		if bytes := w.rt.ReservedBytes(); bytes != 0 {
			t.Errorf("%d bytes stay reserved", bytes)
		}
	})
}

// The lanes to a destination that is down wait on disk, and cost neither memory nor retries in proportion to
// their number. Other destinations are not delayed, and a new leader sends without loading any state.
func TestBacklogWaitsOnDisk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		const docs, each, events = 10, 300, 3
		w := newBudgetWorld(t, docs)
		var attempts atomic.Int64 // counted in events
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if req.GetRows()[0].GetDestination().GetKind() == "b" {
				attempts.Add(int64(len(req.GetRows())))
				return nil, errors.New("down")
			}
			return deliver()
		})
		for i := range docs {
			w.must(document(i), "emit", &text{Value: strings.Repeat(emitTo("b", 0, each).GetValue(), events)})
		}
		for term := range 2 {
			pause(30 * time.Second)
			attempts.Store(0)
			pause(10 * time.Second)
			if n := attempts.Load(); n == 0 || n > 800 {
				t.Errorf("%d attempts in 10 s for %d lanes", n, docs*each)
			}
			if w.rt.LaneTrouble(0, document(docs-1), ref("b", "299")) == "" {
				t.Error("a waiting lane has no reason")
			}
			w.must(document(0), fmt.Sprint("other", term), &text{Value: "c/1"})
			pause(100 * time.Millisecond)
			if n, _ := w.stored(ref("c", "1")); n != int64(term)+1 {
				t.Errorf("another destination has %d events", n)
			}
			w.newTerm()
		}
		w.transport.set(nil)
		pause(10 * time.Second)
		for i := range each {
			if n, _ := w.stored(ref("b", fmt.Sprint(i))); n != docs*events {
				t.Fatalf("destination %d has %d of %d events", i, n, docs*events)
			}
		}
		if n := w.loads.Load(); n > 0 {
			t.Errorf("%d states were loaded to send events", n)
		}
	})
}

// Lanes that fail for good do not keep the other lanes to their kind from being delivered.
func TestBacklogPassesFailingLanes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newBudgetWorld(t, 0)
		var back atomic.Bool
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if back.Load() && req.GetRows()[0].GetDestination().GetId() == "1" {
				return deliver()
			}
			return nil, errors.New("down")
		})
		// The last page of a pass has no failing lane, so only those of earlier pages can request the next pass.
		const sources, failing = 700, 400
		for i := range sources {
			to := "b/1"
			if i < failing {
				to += " b/2"
			}
			w.must(ref("a", fmt.Sprintf("%03d", i)), "k", &text{Value: to})
		}
		pause(10 * time.Second)
		back.Store(true)
		pause(40 * time.Second)
		if n, _ := w.stored(ref("b", "1")); n != sources {
			t.Errorf("the destination that is back has %d of %d events", n, sources)
		}
		w.transport.set(nil)
		pause(20 * time.Second)
		if n, _ := w.stored(ref("b", "2")); n != failing {
			t.Errorf("the other one has %d of %d events", n, failing)
		}
	})
}

// Calls to a sink that hangs wait for its share of the memory, and do not delay another sink.
func TestCallsToSinksWaitForMemory(t *testing.T) {
	t.Parallel()
	const calls, fit = 20, 8
	back := make(chan struct{})
	w := newSinkWorld(t, hookSink, func(_ int, _ http.ResponseWriter, r *http.Request) int {
		if r.URL.Path != "/other" {
			select {
			case <-back:
			case <-r.Context().Done():
			}
		}
		return http.StatusOK
	}, func(c *actors.Config) { c.WorkBytes, c.Patience = func() int64 { return 2 * fit << 10 }, time.Hour })
	w.change(&nodev1.ChangeDefinitionsRequest{Set: map[string]string{"other": fmt.Sprintf(`{"tenants": ["t"], "webhook": {"url": "%s/other"}}`, w.url)}})
	w.must(teller, "hang", emitTo("out", 0, calls))
	w.awaitRequests(fit)
	w.must(teller, "pass", emitTo("other", 0, 1))
	w.drained(teller, ref("other", "0"), 1)
	if waiting, _ := w.rt.MemoryWaits(); len(w.requests()) != fit+1 || waiting != calls-fit {
		t.Errorf("%d calls were made, and %d wait", len(w.requests()), waiting)
	}
	w.lead(0) // the calls of the old term must give their memory back
	close(back)
	for i := range calls {
		w.drained(teller, ref("out", fmt.Sprint(i)), 1)
	}
}

// A call to a sink holds several copies of its events, so few large ones are in flight while the sink hangs.
func TestSlowSinkHoldsFewEvents(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newBudgetWorld(t, 0)
		defer close(w.hang)
		w.transport.set(func(*nodev1.DeliverRequest, deliverFunc) (*nodev1.DeliverResponse, error) {
			<-w.hang
			return nil, errors.New("down")
		})
		w.must(document(0), "emit", &text{Value: "large"})
		pause(100 * time.Millisecond)
		if sent := w.metrics.get("rows_sent"); sent == 0 || sent*largeState > workBudget/4 {
			t.Errorf("%d events are in flight", sent)
		}
	})
}

// A small event can make its entity read a large saga, which stays in memory while its step runs.
func TestLoadedSagasAreReserved(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		const name entity.Name[*num] = "flow"
		const sagas = 30
		var running, finished atomic.Int64
		k, proceed := name.Kind(), make(chan struct{})
		saga := entity.NewCommand[*text, *flag](name).Saga(k, 0)
		answered := entity.NewStep[*flag](saga, "answered")
		ping := entity.NewCommand[*flag, *flag](name)
		ping.Handle(k, func(_ *entity.Context, _ *num, cmd *flag) (*flag, error) { return cmd, nil })
		saga.Start(func(*entity.Context, *num, *text) (*entity.Next, error) {
			return saga.Reply(&flag{}, ping.Request("other", &flag{}).Harmless().Then(answered)), nil
		})
		answered.Handle(func(*entity.Context, *num, *flag) (*entity.Next, error) {
			running.Add(1)
			<-proceed
			finished.Add(1)
			return saga.Finish(&flag{}), nil
		})
		w := newWorld(t, worldConfig{kinds: []entity.Definer{k}, change: func(c *actors.Config) {
			c.WorkBytes, c.Patience = func() int64 { return workBudget }, time.Hour
		}})
		for i := range sagas {
			w.must(ref(string(name), fmt.Sprint(i)), "k", &text{Value: strings.Repeat("x", largeState)})
		}
		pause(5 * time.Second)
		if n, held := running.Load(), w.rt.ReservedBytes(); n == 0 || held < n*largeState || held > 2*workBudget {
			t.Errorf("%d steps run, and hold %d bytes", n, held)
		}
		close(proceed)
		pause(time.Minute)
		if n := finished.Load(); n != sagas {
			t.Errorf("%d of %d sagas have finished", n, sagas)
		}
	})
}
