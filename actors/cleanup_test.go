package actors_test

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/format"
	"writ/base/format/former"
	"writ/base/model"
	"writ/base/record"
	"writ/base/task"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// upkeep is a world in virtual time, in which loading a timer or an entity takes a millisecond.
type upkeep struct {
	*world
	tasks *task.Runner
	// loads counts those loads, and indexed the entries that were read from the index of timers.
	loads, indexed atomic.Int64

	mu    sync.Mutex
	fired []string // "entity name" of timers and sleeps
	late  map[string]time.Duration
	// renews makes each timer set another for the next month.
	renews atomic.Bool
	// refuses says whether the node cannot run a timer's handler, as if it had no worker.
	refuses atomic.Pointer[func(id, name string) bool]
}

type slowStore struct {
	actors.Store
	u *upkeep
}

func (s slowStore) load() {
	s.u.loads.Add(1)
	<-time.After(time.Millisecond)
}

func (s slowStore) Timer(of entity.Ref, name string) (*recordv1.Timer, error) {
	s.load()
	return s.Store.Timer(of, name)
}

func (s slowStore) Entity(of entity.Ref) (*recordv1.EntityRecord, error) {
	s.load()
	return s.Store.Entity(of)
}

func (s slowStore) DueTimers(after record.Position, until int64, limit int) ([]record.DueTimer, int64, error) {
	due, next, err := s.Store.DueTimers(after, until, limit)
	s.u.indexed.Add(int64(len(due)))
	return due, next, err
}

func withUpkeep(t *testing.T, f uint32, test func(*upkeep), options ...entity.KindOption) {
	t.Helper()
	inVirtualTime(t, func(t *testing.T) {
		t.Helper()
		u := &upkeep{tasks: task.NewRunner(slog.New(slog.DiscardHandler)), late: map[string]time.Duration{}}
		u.world = newWorld(t, worldConfig{
			kinds: []entity.Definer{u.kind(options), lastingKind(), kind("counter", hooks{})}, format: f, generation: time.Minute,
			change: func(c *actors.Config) { c.Tasks = u.tasks },
			wrap:   func(s actors.Store) actors.Store { return slowStore{s, u} },
		})
		test(u)
	})
}

// kind has a saga that emits an event and sleeps for a second. Its text command sets a timer for each duration.
func (u *upkeep) kind(options []entity.KindOption) entity.Definer {
	k := flows.Kind(append(options, entity.Window(flowWindow))...)
	note := func(c *entity.Context, name string, due time.Time) {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.fired = append(u.fired, c.ID()+" "+name)
		u.late[c.ID()] = time.Since(due)
	}
	saga := runFlow.Saga(k, flowDeadline)
	slept := entity.NewStep[*emptypb.Empty](saga, "slept")
	saga.Start(func(c *entity.Context, s *num, _ *told) (*entity.Next, error) {
		s.Value = c.Time().Add(time.Second).UnixNano()
		c.Emit(entity.To("counter", c.ID()), &num{Value: 1})
		return entity.Sleep(time.Second, slept), nil
	})
	slept.Handle(func(c *entity.Context, s *num, _ *emptypb.Empty) (*entity.Next, error) {
		note(c, "sleep", time.Unix(0, s.GetValue()))
		return saga.Finish(&told{}), nil
	})
	entity.Handle(k, func(c *entity.Context, _ *num, cmd *text) (*num, error) {
		for name := range strings.FieldsSeq(cmd.GetValue()) {
			d, _ := time.ParseDuration(name)
			c.SetTimer(name, entity.Timer{At: c.Time().Add(d), Command: &num{Value: int64(d)}})
		}
		return &num{}, nil
	})
	entity.Handle(k, func(c *entity.Context, _, cmd *num) (*num, error) {
		name := time.Duration(cmd.GetValue()).String()
		if refuses := u.refuses.Load(); refuses != nil && (*refuses)(c.ID(), name) {
			(*model.Run)(c).Abort(entity.Errorf(entity.NotExecuted, "no worker"))
			return &num{}, nil
		}
		note(c, name, c.Due())
		if u.renews.Load() {
			c.SetTimer(fmt.Sprint(cmd.GetValue()), entity.Timer{After: 720 * time.Hour, Command: cmd})
		}
		return &num{}, nil
	})
	return k
}

func (u *upkeep) beginSaga(id string) {
	_, _ = u.submit(submitted{ref("flow", id), "saga", &told{}, func(r *writv1.SubmitRequest) { r.NoWait = true }}) // it is pending
}

func (u *upkeep) setTimers(id, delays string) {
	u.must(ref("flow", id), delays, &text{Value: delays})
}

// serve lets time pass on a busy node.
func (u *upkeep) serve(d time.Duration) {
	for range d / (100 * time.Millisecond) {
		u.tasks.CountCalls(100)
		u.tasks.Statuses() // as the node does
		pause(100 * time.Millisecond)
	}
}

func (u *upkeep) wantOnTime(id string, within time.Duration) {
	u.t.Helper()
	u.mu.Lock()
	defer u.mu.Unlock()
	if late, fired := u.late[id]; !fired || late > within {
		u.t.Errorf("%s has fired: %t, late by %v", id, fired, late)
	}
}

// wantPaced serves clients for a second, in which a backlog must be worked on, but not all the time.
func (u *upkeep) wantPaced(name string) {
	u.t.Helper()
	before := u.tasks.Statuses()[name]
	u.serve(time.Second)
	now := u.tasks.Statuses()[name]
	if worked := now.Worked - before.Worked; worked == 0 || worked > 900*time.Millisecond || now.Lag == 0 {
		u.t.Errorf("%s has worked for %v of a second, and is %v behind", name, worked, now.Lag)
	}
}

func (u *upkeep) wantCaughtUp() {
	u.t.Helper()
	for name, status := range u.tasks.Statuses() {
		if status.Lag != 0 {
			u.t.Errorf("%s is %v behind", name, status.Lag)
		}
	}
}

func TestRemovalsLeaveEntitiesAlone(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const sagas = 1000
		for i := range sagas {
			u.beginSaga(fmt.Sprint(i))
		}
		pause(flowWindow - time.Minute)
		store := u.stores[0]
		before := store.Meta()
		work := func() int { return u.metrics.get("activations") + int(u.loads.Load()+u.indexed.Load()) }
		workBefore := work()
		pause(flowWindow)
		after := store.Meta()
		for _, b := range []recordv1.Bucket{recordv1.Bucket_FINISHED, recordv1.Bucket_LANES, recordv1.Bucket_APPLIED} {
			if before.GetHashes()[b-1] == 0 || after.GetHashes()[b-1] != 0 {
				t.Errorf("bucket %v was not emptied at the end of the window", b)
			}
		}
		if n := work() - workBefore; n > 0 || after.GetHashes()[0] != before.GetHashes()[0] {
			t.Errorf("the removals took %d activations and loads, or changed a state", n)
		}
		if commits := after.GetIndex() - before.GetIndex(); commits > 3*sagas/100 {
			t.Errorf("%d removals took %d commits", 3*sagas, commits)
		}
		u.wantCaughtUp()
	})
}

// The marks of the flows lie at counters, whose own window is long, and which the first sweeps find with other marks.
func TestShortWindowSweepsOnlyItsOwnLanes(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const lasting = 200
		for i := range lasting {
			u.must(ref("lasting", fmt.Sprint(i)), "k", &text{})
		}
		pause(flowWindow)
		read := u.tasks.Statuses()["idle_lanes"].Items
		pause(flowWindow)
		if n := u.tasks.Statuses()["idle_lanes"].Items - read; read < 2*lasting || n > 0 {
			t.Errorf("the sweeps have read %d lanes and marks, and then %d again", read, n)
		}
		marks := u.stores[0].Meta().GetHashes()[recordv1.Bucket_APPLIED-1]
		u.beginSaga("a")
		pause(flowWindow*3/2 + time.Minute)
		if u.stores[0].Meta().GetHashes()[recordv1.Bucket_APPLIED-1] != marks {
			t.Error("the mark has outlived the window of its sender")
		}
	})
}

// lastingKind emits events, and has a long window.
func lastingKind() entity.Definer {
	k := entity.NewKind[*num]("lasting", entity.Window(100*flowWindow))
	entity.Handle(k, func(c *entity.Context, s *num, _ *text) (*num, error) {
		c.Emit(entity.To("counter", c.ID()), &num{Value: 1})
		return s, nil
	})
	return k
}

func TestWaveOfTimersDelaysNoSaga(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const entities, timers = 1000, 4000
		for i := range entities {
			u.setTimers(fmt.Sprint(i), "1m0s 1m0.1s 1m0.2s 1m0.3s")
		}
		u.serve(time.Minute + 400*time.Millisecond)
		u.beginSaga("999")
		u.wantPaced("timers")
		u.serve(time.Second)
		u.wantOnTime("999", 200*time.Millisecond)
		pause(10 * time.Second)
		u.wantCaughtUp()
		own := slices.DeleteFunc(slices.Clone(u.fired), func(s string) bool { return !strings.HasPrefix(s, "999 ") })
		if got := strings.Join(own, ","); len(u.fired) != timers+1 || got != "999 1m0s,999 1m0.1s,999 1m0.2s,999 1m0.3s,999 sleep" {
			t.Errorf("%d timers have fired, among them %s", len(u.fired), got)
		}
		if n := u.indexed.Load(); n > 6*timers {
			t.Errorf("%d entries of the index were read for %d timers", n, timers)
		}
	})
}

func TestSagaKeepsTheOrderOfItsEntitysManyTimers(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		for i := range 1000 {
			u.setTimers(fmt.Sprint(i), "1m0s 1m0.1s 1m0.2s")
		}
		var want []string
		for i := range 200 {
			delay := time.Minute + 300*time.Millisecond + time.Duration(i)
			u.setTimers("many", delay.String())
			want = append(want, "many "+delay.String())
		}
		u.serve(time.Minute + 400*time.Millisecond)
		u.beginSaga("many")
		u.serve(2 * time.Second)
		u.wantOnTime("many", time.Second)
		u.wantPaced("timers")
		pause(10 * time.Second)
		u.wantCaughtUp()
		u.mu.Lock()
		defer u.mu.Unlock()
		own := slices.DeleteFunc(u.fired, func(s string) bool { return !strings.HasPrefix(s, "many ") })
		if !slices.Equal(own, append(want, "many sleep")) {
			t.Errorf("the timers have fired in this order: %q", own)
		}
	})
}

// The load needs more than a backlog's share of the node, and must still recover from one.
func TestSteadyTimersCatchUp(t *testing.T) {
	for name, tt := range map[string]struct {
		burst, steady  int
		every, burstAt time.Duration
	}{
		"burst at the start":       {1200, 14_000, 1250 * time.Microsecond, time.Minute},
		"burst after a while":      {1200, 19_000, 1600 * time.Microsecond, time.Minute + 18*time.Second},
		"burst of several seconds": {3500, 19_000, 1600 * time.Microsecond, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			withUpkeep(t, format.Max, func(u *upkeep) {
				var delays [1000]string
				for i := range tt.steady {
					delays[i%len(delays)] += " " + (time.Minute + time.Duration(i)*tt.every).String()
				}
				for i := range tt.burst {
					u.setTimers(fmt.Sprint("burst", i), tt.burstAt.String())
				}
				for i, own := range delays {
					u.setTimers(fmt.Sprint(i), own)
				}
				u.serve(time.Minute + time.Duration(tt.steady)*tt.every + 5*time.Second)
				u.wantOnTime("999", time.Second)
				u.wantCaughtUp()
			})
		})
	}
}

func TestNewLeaderLeavesRoomForItsFirstCommands(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		for i := range 1000 {
			u.setTimers(fmt.Sprint(i), "61s 62s 63s 64s")
		}
		u.leaderships[0].stop()
		pause(2 * time.Minute)
		u.lead(0)
		var fired [4]int
		for second := range fired {
			pause(time.Second)
			u.mu.Lock()
			fired[second] = len(u.fired)
			u.fired = nil
			u.mu.Unlock()
		}
		if fired[0] == 0 || fired[0] > 500 || fired[3] < 850 {
			t.Errorf("without clients, these numbers of timers have fired in each second: %v", fired)
		}
	})
}

func TestWaitForASagaIsNoLoad(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		var client sync.WaitGroup
		defer client.Wait()
		client.Go(func() { u.must(ref("flow", "a"), "saga", &told{}) })
		for range 8 {
			if pause(100 * time.Millisecond); u.tasks.Busy() {
				t.Error("a sleeping saga has made the node busy")
			}
		}
	})
}

func TestStalledCommandIsLoad(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		var busy atomic.Bool
		u.refuses.Store(new(func(string, string) bool { // the handler calls this
			for range 3 {
				<-time.After(100 * time.Millisecond)
				busy.Store(u.tasks.Busy())
			}
			return false
		}))
		u.must(ref("flow", "a"), "k", &num{})
		pause(2 * time.Second)
		if !busy.Load() || u.tasks.Busy() {
			t.Errorf("busy during the command: %t, and after it: %t", busy.Load(), u.tasks.Busy())
		}
	})
}

// The timers fall due faster than the node can fire them, and each sets one for the next month.
func TestRecurringWaveIsPaced(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const timers, every = 20_000, 500 * time.Microsecond
		var delays [1000]string
		for i := range timers {
			delays[i%len(delays)] += " " + (time.Minute + time.Duration(i)*every).String()
		}
		for i, own := range delays {
			u.setTimers(fmt.Sprint(i), own)
		}
		u.renews.Store(true)
		u.serve(time.Minute + timers*every - time.Second)
		u.wantPaced("timers")
	})
}

func TestOldTimelinesLeaveBehindDueTimers(t *testing.T) {
	withUpkeep(t, former.FinishedApart-1, func(u *upkeep) {
		const sagas = 2500
		for i := range sagas {
			u.beginSaga(fmt.Sprint(i))
		}
		pause(time.Minute)
		u.format.Store(format.Max)
		u.leaderships[0].stop()
		pause(flowWindow)
		u.serve(2 * time.Second)
		u.indexed.Store(0)
		u.lead(0)
		u.beginSaga("saga")
		u.setTimers("timer", "100ms 200ms 300ms 400ms 500ms 600ms 700ms")
		u.serve(time.Second)
		u.setTimers("past", "-5m")
		u.wantPaced("old_timelines")
		u.wantOnTime("past", 5*time.Minute+time.Second)
		u.wantOnTime("saga", 20*time.Millisecond)
		u.wantOnTime("timer", 20*time.Millisecond)
		pause(10 * time.Second)
		u.wantCaughtUp()
		if left, n := u.stores[0].Meta().GetHashes()[recordv1.Bucket_TIMERS-1], u.indexed.Load(); left != 0 || n > 5*sagas {
			t.Errorf("the timers have the hash %x, after %d entries of their index were read", left, n)
		}
	})
}

func TestWaveOfExpiriesIsPaced(t *testing.T) {
	withUpkeep(t, format.Max, func(u *upkeep) {
		const entities = 1500
		for i := range entities {
			u.must(ref("flow", fmt.Sprint(i)), "k", &text{})
		}
		for u.metrics.get(string(actors.EntitiesExpired)) == 0 {
			u.serve(time.Second)
		}
		u.wantPaced("purge")
		pause(10 * time.Second)
		u.wantCaughtUp()
		if n := u.metrics.get(string(actors.EntitiesExpired)); n != entities {
			t.Errorf("%d entities have expired", n)
		}
	}, entity.ExpireIdle(flowWindow))
}

func TestIdleTimeBeginsAtTheRemovalOfATimeline(t *testing.T) {
	const idle = 2 * time.Minute
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.start("a", "")
		w.pass(flowWindow + idle - 10*time.Second)
		if _, rec := w.stored(theFlow); rec.GetDeleted() || len(w.sagas()) > 0 {
			w.t.Fatalf("the entity has expired early, or still has its timeline: %v", rec)
		}
		w.pass(20 * time.Second)
		if _, rec := w.stored(theFlow); !rec.GetDeleted() {
			w.t.Fatalf("the entity has not expired: %v", rec)
		}
	}, "idle="+idle.String())
}

func TestTimelinePostponesAnExpiryOnce(t *testing.T) {
	const idle = flowWindow / 10
	withUpkeep(t, format.Max, func(u *upkeep) {
		var rewrites atomic.Int64
		count := func(rec *recordv1.Record) (error, bool) {
			if rec.GetPurge().GetStep() == recordv1.Purge_RESCHEDULE {
				rewrites.Add(1)
			}
			return nil, true
		}
		u.leaderships[0].fail(count)
		u.beginSaga("a")
		pause(flowWindow / 2)
		u.must(ref("lasting", "a"), "commits the log time", &text{})
		u.leaderships[0].stop()
		pause(5 * time.Second)
		u.lead(0) // which reviews the due times
		u.leaderships[0].fail(count)
		pause(flowWindow / 2)
		if n := rewrites.Load(); n != 1 {
			t.Errorf("the entity was rewritten %d times", n)
		}
		pause(2 * idle)
		if _, rec := u.stored(ref("flow", "a")); !rec.GetDeleted() {
			t.Errorf("the entity has not expired: %v", rec)
		}
	}, entity.ExpireIdle(idle))
}

func TestClockJumpRemovesNoTimeline(t *testing.T) {
	inSagaWorld(t, true, func(w *sagaWorld) {
		w.start("a", "")
		w.jump.Store(new(time.Now()))
		for _, want := range []int{1, 0} {
			if w.pass(flowWindow * 2 / 3); len(w.sagas()) != want {
				w.t.Fatalf("the timelines are %v, want %d", w.sagas(), want)
			}
		}
	})
}
