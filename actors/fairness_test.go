package actors_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/problem"
	writv1 "writ/proto/writ/v1"
)

// perform runs a script of words such as "10ms" (sleep), "to=KIND/ID" (emit an event of 10 ms), "timer=2s" (set a timer that
// sleeps so long), "large" and "panic".
func perform(c *entity.Context, s *text, words string) {
	for word := range strings.FieldsSeq(words) {
		switch name, value, _ := strings.Cut(word, "="); name {
		case "to":
			kind, id, _ := strings.Cut(value, "/")
			c.Emit(entity.To(kind, id), &num{})
		case "timer":
			c.SetTimer("t", entity.Timer{After: time.Minute, Command: &text{Value: value}})
		case "large":
			s.Value = strings.Repeat("x", largeState)
		case "panic":
			panic("confidential")
		default:
			d, _ := time.ParseDuration(word)
			<-time.After(d)
		}
	}
}

// busyWorld has a memory budget, and the kinds a and b, whose commands are scripts.
type busyWorld struct {
	*world
	keys atomic.Int64
}

func inBusyWorld(t *testing.T, test func(*busyWorld)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { pause(time.Minute) }) // as in inVirtualTime
		var kinds []entity.Definer
		for _, name := range []string{"a", "b"} {
			k := entity.NewKind[*text](name)
			entity.Handle(k, func(c *entity.Context, s, cmd *text) (*flag, error) {
				perform(c, s, cmd.GetValue())
				return &flag{}, nil
			})
			entity.On(k, func(c *entity.Context, s *text, _ *num) error { perform(c, s, "10ms"); return nil })
			kinds = append(kinds, k)
		}
		test(&busyWorld{world: newWorld(t, worldConfig{kinds: kinds, generation: time.Hour, change: func(c *actors.Config) {
			c.WorkBytes, c.Retry = func() int64 { return workBudget }, actors.Retry{}
			c.Limits = actors.DefaultLimits()
			c.Limits.ShardCalls = c.Limits.EntityCalls
		}})})
	})
}

// run submits a script with a deadline.
func (w *busyWorld) run(to entity.Ref, words string, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	_, err := w.rt.Forward(ctx, w.request(submitted{ref: to, key: fmt.Sprint(w.keys.Add(1)), command: &text{Value: words}}))
	return err
}

// runOn runs a script on n entities of a kind, one after the other.
func (w *busyWorld) runOn(kind string, n int, words string) {
	w.t.Helper()
	for i := range n {
		noError(w.t, w.run(ref(kind, fmt.Sprint(i)), words, time.Minute))
	}
}

func (w *busyWorld) version(of entity.Ref) uint64 {
	rec, _ := w.stores[0].Entity(of)
	return rec.GetVersion()
}

// wantProblems checks the list of problems, each given as "CODE KIND/ID", and returns it.
func (w *busyWorld) wantProblems(want ...string) []*writv1.Problem {
	w.t.Helper()
	var got []string
	list := problem.Merge(w.rt.Problems())
	for _, p := range list {
		got = append(got, fmt.Sprintf("%s %s/%s", p.GetCode(), p.GetSubject().GetKind(), p.GetSubject().GetId()))
	}
	if !slices.Equal(got, want) {
		w.t.Fatalf("the problems are %v, want %v", list, want)
	}
	return list
}

var hot = ref("a", "hot")

func TestHotEntityAnswersWhatItExecutes(t *testing.T) {
	for _, test := range []struct{ work, timeout time.Duration }{
		{40 * time.Millisecond, 2500 * time.Millisecond},
		{40 * time.Millisecond, 200 * time.Millisecond},
		{300 * time.Millisecond, 10 * time.Second},
		{time.Second, 2500 * time.Millisecond},
	} {
		inBusyWorld(t, func(w *busyWorld) {
			const capacity = 250
			var answered, refusedAtOnce atomic.Uint64
			var calls sync.WaitGroup
			for range 3 * capacity {
				calls.Go(func() {
					began := time.Now()
					err := w.run(hot, test.work.String(), test.timeout)
					if e, ok := errors.AsType[*entity.Error](err); ok && e.Reason == entity.Overloaded && e.RetryAfter > 0 && time.Since(began) == 0 {
						refusedAtOnce.Add(1)
					} else if err == nil {
						answered.Add(1)
					}
				})
				pause(test.work/3 + time.Microsecond)
			}
			w.wantProblems("entity_busy a/hot")
			noError(w.t, w.run(ref("a", "other"), "1ms", time.Second))
			if list, _ := w.rt.Busiest(w.t.Context(), 5); len(list) != 2 || list[0].Ref != hot || list[0].Busy < 0.8 || list[0].Refused < list[0].Handled {
				w.t.Errorf("%+v: the busiest entities are %+v", test, list)
			}
			calls.Wait()
			pause(6 * time.Second)
			if n, executed := answered.Load(), w.version(hot); 100*n < 97*executed || 10*n < 9*capacity || refusedAtOnce.Load() < capacity {
				w.t.Errorf("%+v: %d executed, %d answered, %d refused at once", test, executed, n, refusedAtOnce.Load())
			}
			w.wantProblems()
		})
	}
}

func TestBurstWithinItsDeadlinesCompletes(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		var calls sync.WaitGroup
		ctx, cancel := context.WithCancel(w.t.Context())
		for i := range 20 { // callers that cancel are no sign of overload
			calls.Go(func() {
				_, _ = w.rt.Forward(ctx, w.request(submitted{ref: hot, key: fmt.Sprint("c", i), command: &text{Value: "1ms"}}))
			})
		}
		synctest.Wait()
		cancel()
		for range 500 {
			calls.Go(func() {
				if err := w.run(hot, "40ms", 20100*time.Millisecond); err != nil {
					w.t.Error(err)
				}
			})
			pause(4 * time.Millisecond)
		}
		calls.Wait()
	})
}

func TestClientsPassABacklogOfEvents(t *testing.T) {
	const events = 1000
	for _, lanes := range []int{1, events} {
		inBusyWorld(t, func(w *busyWorld) {
			w.runOn("b", lanes, strings.Repeat("to=a/hot ", events/lanes))
			for i := range 10 {
				began, neighbor := time.Now(), ref("a", fmt.Sprint(i))
				_, err := w.readWith(hot, nil)
				noError(w.t, errors.Join(err, w.run(hot, "", time.Second), w.run(ref("b", "other"), "to=a/"+neighbor.ID, time.Second)))
				if took := time.Since(began); took > 60*time.Millisecond {
					w.t.Errorf("%d lanes: a read and a command took %v", lanes, took)
				}
				pause(50 * time.Millisecond)
				if w.version(neighbor) != 1 {
					w.t.Errorf("%d lanes: an event to another entity of the kind waits", lanes)
				}
				pause(403 * time.Millisecond)
			}
			pause(7 * time.Second)
			if n := w.version(hot); n != events+10 {
				w.t.Errorf("%d lanes: %d messages were handled", lanes, n)
			}
		})
	}
}

func TestEventsGetHalfOfAnOverloadedEntity(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		w.runOn("b", 100, strings.Repeat("to=a/hot ", 6))
		for range 300 {
			go func() { _ = w.run(hot, "100ms", 2*time.Second) }()
			pause(time.Second / 30)
		}
		if events, commands := w.metrics.get("events_applied"), w.metrics.get("executed")-100; events < 450 || commands < 45 {
			w.t.Errorf("%d events of 10 ms and %d commands of 100 ms in 10 s", events, commands)
		}
	})
}

func TestSlowKindLeavesMemoryAndCallsForOthers(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		others := []entity.Ref{ref("b", "0"), {Tenant: "other", Kind: "a", ID: "0"}}
		for _, other := range others {
			noError(w.t, w.run(other, "large", time.Second))
		}
		w.runOn("a", 10, "large")
		for i := range w.cfg.Limits.ShardCalls {
			go func() { _ = w.run(ref("a", fmt.Sprint(i%10)), "2s", 5*time.Second) }()
		}
		pause(time.Second)
		wantReason(w.t, w.run(ref("a", "new"), "", time.Second), entity.Overloaded)
		for _, other := range others {
			noError(w.t, w.run(other, "", 50*time.Millisecond))
		}
		pause(10 * time.Second)
		if bytes := w.rt.ReservedBytes(); bytes != 0 {
			w.t.Errorf("%d bytes stay reserved", bytes)
		}
	})
}

func TestCommandPassesATimerThatWaitsForMemory(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		const entities = 12
		w.runOn("a", entities, "large timer=2s")
		pause(time.Minute + time.Second/2)
		answered := 0
		for i := range entities {
			if w.run(ref("a", fmt.Sprint(i)), "", 50*time.Millisecond) == nil {
				answered++
			}
		}
		pause(10 * time.Second)
		if fired := w.metrics.get("timers_fired"); answered < entities-3 || fired != entities { // three timers were running
			w.t.Errorf("%d commands were answered, and %d timers fired", answered, fired)
		}
	})
}

func TestTimersPassTheBacklogOfAnotherKind(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		const backlog = 1000
		w.runOn("a", backlog, "timer=5s")
		pause(time.Second)
		w.runOn("b", 1, "timer=1ms")
		pause(time.Minute + 2*time.Second)
		if w.version(ref("b", "0")) != 2 {
			w.t.Error("the timer waits for those of the other kind")
		}
		pause(time.Minute)
		if fired := w.metrics.get("timers_fired"); fired != backlog+1 {
			w.t.Errorf("%d timers fired", fired)
		}
	})
}

func TestFailingAndHungHandlersAreListed(t *testing.T) {
	inBusyWorld(t, func(w *busyWorld) {
		for range 3 {
			w.wantProblems()
			wantReason(w.t, w.run(ref("b", "1"), "panic", time.Second), entity.HandlerPanic)
			pause(2 * time.Second)
		}
		for range 3 {
			wantGone(w.t, w.run(hot, "1m", 5*time.Second), context.DeadlineExceeded)
		}
		pause(2 * time.Second)
		synctest.Wait()
		if list := w.wantProblems("handlers_hung a/", "handlers_failing b/"); strings.Contains(fmt.Sprint(list), "confidential") {
			w.t.Errorf("the problems quote the panic: %v", list)
		}
		if list, _ := w.rt.Busiest(w.t.Context(), 1); list[0].Running < 10*time.Second || list[0].Clients > 0 {
			w.t.Errorf("the entity that hangs is listed as %+v", list[0])
		}
		pause(time.Minute)
		w.wantProblems()
	})
}
