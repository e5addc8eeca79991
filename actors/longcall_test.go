package actors_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors"
	"writ/actors/apps/definitions"
	"writ/actors/entity"
	"writ/actors/sink"
	"writ/base/format"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// slowSink is a world in virtual time that is the connector of its sink "out".
type slowSink struct {
	*world
	send func(context.Context) connectors.Result

	mu      sync.Mutex
	started []string    // the ids of the emitters
	times   []time.Time // those of their events
}

const (
	slowSinkTimeout = 10 * time.Minute
	slowSinkMemory  = 8 << 20
	urgentDeadline  = 20 * time.Second
	largeDeadline   = 305 * time.Second // between two reports
)

func (*slowSink) Promise() connectors.Promise {
	return connectors.Promise{OpenMark: true, KeyWindow: 24 * time.Hour, Timeout: slowSinkTimeout}
}
func (*slowSink) Check(context.Context) error { return nil }
func (*slowSink) Close()                      {}

func (w *slowSink) Send(ctx context.Context, events []connectors.Event) []connectors.Result {
	w.mu.Lock()
	w.times = append(w.times, events[0].Time)
	w.started = append(w.started, events[0].SourceID)
	w.mu.Unlock()
	return []connectors.Result{w.send(ctx)}
}

func withSlowSink(t *testing.T, send func(context.Context) connectors.Result, test func(*slowSink)) {
	t.Helper()
	withSlots(t, 1, send, test)
}

// tellerWithin sends the text of its command to the sink's key with its own id.
func tellerWithin(name string, deadline time.Duration) entity.Definer {
	k := entity.NewKind[*num](name)
	entity.Handle(k, func(c *entity.Context, _ *num, cmd *text) (*flag, error) {
		c.EmitWith(entity.To(outlet.Kind, c.ID()), cmd, entity.EmitOptions{Deadline: c.Time().Add(deadline)})
		return &flag{}, nil
	})
	return k
}

// callsTwice calls the outlet, and once more when it has the answer.
func callsTwice() entity.Definer {
	k := entity.NewKind[*num]("twice")
	entity.Handle(k, func(c *entity.Context, _ *num, cmd *text) (*flag, error) {
		c.Emit(entity.To(outlet.Kind, outlet.ID), cmd)
		return &flag{}, nil
	})
	entity.On(k, func(c *entity.Context, answers *num, _ *sinkv1.Answer) error {
		answers.Value++
		if answers.GetValue() == 1 {
			c.Emit(entity.To(outlet.Kind, outlet.ID), &text{})
		}
		return nil
	})
	return k
}

func withSlots(t *testing.T, slots int, send func(context.Context) connectors.Result, test func(*slowSink)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { <-time.After(time.Minute) }) // the actor system's log of dead letters leaves a goroutine for a while
		w := &slowSink{send: send}
		var meta atomic.Pointer[nodev1.MetaState]
		var sinks *sink.Set
		meta.Store(&nodev1.MetaState{ClusterId: "test", ActiveFormat: format.Max})
		w.world = newWorld(t, worldConfig{kinds: []entity.Definer{emitter("teller"), tellerWithin("large", largeDeadline), tellerWithin("urgent", urgentDeadline), callsTwice()}, generation: time.Minute, change: func(c *actors.Config) {
			c.WorkBytes = func() int64 { return slowSinkMemory }
			c.Retry = actors.Retry{First: 20 * time.Millisecond, Most: 5 * time.Second}
			sinks = sink.NewSet(sink.Config{
				CallBytes: c.WorkBytes,
				Node:      "n1", Registry: c.Registry, State: meta.Load, Clock: time.Now, Count: func(string, connectors.Outcome, bool) {},
				Connectors: map[string]connectors.Open{"slow": func([]byte, connectors.Secrets) (connectors.Connector, error) { return w, nil }},
			})
			t.Cleanup(sinks.Close)
			c.Sinks, c.SendTimeout = sinks, 10*time.Second
		}})
		next := &nodev1.MetaState{ClusterId: "test", ActiveFormat: format.Max, Version: 1}
		_, err := definitions.Change(next, sinks, &nodev1.ChangeDefinitionsRequest{
			Class: nodev1.Definition_SINK, Confirmed: true, Set: map[string]string{"out": fmt.Sprintf(`{"tenants": ["*"], "concurrency": %d, "slow": {}}`, slots)},
		})
		noError(t, err)
		meta.Store(next)
		test(w)
	})
}

// call has a new entity emit some events to the outlet.
func (w *slowSink) call(id string, events int) entity.Ref {
	w.must(ref("teller", id), "key", &text{Value: strings.Repeat("out/1 ", events)})
	return ref("teller", id)
}

func (w *slowSink) wantProgress(from entity.Ref, healthy bool, reason string) {
	w.t.Helper()
	synctest.Wait()
	if got := w.rt.LaneTrouble(0, from, outlet); w.rt.CallInProgress(0, from, outlet) != healthy || !strings.Contains(got, reason) {
		w.t.Fatalf("the lane of %v says %q; want %q, and healthy to be %v", from, got, reason, healthy)
	}
}

func takesAMinute(context.Context) connectors.Result {
	<-time.After(time.Minute)
	return connectors.Result{Outcome: connectors.Taken}
}

func TestLongCallsAreHealthyAndStartOldestFirst(t *testing.T) {
	t.Parallel()
	withSlowSink(t, takesAMinute, func(w *slowSink) {
		var want []string
		var last entity.Ref
		for i := range 8 {
			want = append(want, fmt.Sprint(i))
			last = w.call(want[i], 1)
			<-time.After(time.Second)
		}
		<-time.After(42 * time.Second)
		w.wantProgress(ref("teller", "0"), true, "attempt 1 is running, with a timeout of 10m0s (for 50s so far)")
		w.wantProgress(last, true, `queued, because the sink has reached its "concurrency" (for 43s so far)`)
		for range 7 * 60 {
			<-time.After(time.Second)
			w.wantProgress(last, true, "")
		}
		<-time.After(15 * time.Second)
		w.wantProgress(last, false, "")
		w.mu.Lock()
		defer w.mu.Unlock()
		if !slices.Equal(w.started, want) || w.lane(last, outlet).GetConfirmed() != 1 {
			w.t.Errorf("the calls started in the order %v, and the last lane is {%v}", w.started, w.lane(last, outlet))
		}
	})
	withSlowSink(t, takesAMinute, func(w *slowSink) {
		from := w.call("many", 3)
		<-time.After(9 * time.Second)
		for range 170 {
			w.wantProgress(from, true, "")
			<-time.After(time.Second)
		}
		<-time.After(time.Minute)
		w.drained(from, outlet, 3)
	})
}

func TestCallsThatKeepTimingOutAreNotHealthy(t *testing.T) {
	t.Parallel()
	withSlowSink(t, func(ctx context.Context) connectors.Result {
		<-ctx.Done()
		return connectors.Unknown.Because("no reply")
	}, func(w *slowSink) {
		from := w.call("hangs", 1)
		<-time.After(3*slowSinkTimeout + time.Minute)
		w.wantProgress(from, false, "3 long attempts have failed")
	})
}

func TestAQueueThatDoesNotMoveIsNotHealthy(t *testing.T) {
	t.Parallel()
	var returned chan struct{}
	withSlowSink(t, func(ctx context.Context) connectors.Result {
		<-ctx.Done()
		return connectors.Result{Outcome: connectors.Unknown, Running: returned}
	}, func(w *slowSink) {
		returned = make(chan struct{})
		defer close(returned)
		w.call("hangs", 1)
		<-time.After(time.Second)
		behind := w.call("behind", 1)
		<-time.After(slowSinkTimeout - time.Minute)
		w.wantProgress(behind, true, "queued")
		<-time.After(2 * time.Minute)
		w.wantProgress(behind, false, `the sink has reached its "concurrency"`)
	})
}

// wantAllHealthy requires that the lane of each entity is empty or in progress.
func (w *slowSink) wantAllHealthy(kind string, ids []string, to func(id string) entity.Ref) {
	w.t.Helper()
	synctest.Wait()
	for _, id := range ids {
		if from := ref(kind, id); w.lane(from, to(id)).GetConfirmed() == 0 && !w.rt.CallInProgress(0, from, to(id)) {
			w.t.Fatalf("the lane of %v is not in progress, and says %q", from, w.rt.LaneTrouble(0, from, to(id)))
		}
	}
}

func ownKey(id string) entity.Ref { return ref(outlet.Kind, id) }

func TestLargeCallsQueueForMemory(t *testing.T) {
	t.Parallel()
	const calls, size = 50, 200_000
	withSlots(t, calls, takesAMinute, func(w *slowSink) {
		var payloads atomic.Int64
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if len(req.GetRows()[0].GetEvent().GetData()) > 0 {
				payloads.Add(1)
			}
			return deliver()
		})
		var ids []string
		for i := range calls {
			ids = append(ids, fmt.Sprint(i))
			w.must(ref("large", ids[i]), "key", &text{Value: strings.Repeat("x", size)})
			<-time.After(200 * time.Millisecond)
		}
		<-time.After(40 * time.Second)
		last := ids[calls-1]
		why := w.rt.LaneTrouble(0, ref("large", last), ownKey(last))
		if held := w.rt.ReservedBytes(); held < slowSinkMemory/2 || held > slowSinkMemory || !strings.Contains(why, "memory") {
			w.t.Errorf("the calls hold %d bytes, and the last one says %q", held, why)
		}
		for range 100 {
			w.wantAllHealthy("large", ids, ownKey)
			<-time.After(2 * time.Second)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if !slices.Equal(w.started, ids) || payloads.Load() > 2*calls || w.rt.ReservedBytes() != 0 {
			w.t.Errorf("the calls started in the order %v after %d payloads, and hold %d bytes", w.started, payloads.Load(), w.rt.ReservedBytes())
		}
	})
}

func TestLargeCallExpiresInItsQueue(t *testing.T) {
	t.Parallel()
	withSlowSink(t, func(context.Context) connectors.Result {
		<-time.After(largeDeadline + time.Minute)
		return connectors.Result{Outcome: connectors.Taken}
	}, func(w *slowSink) {
		w.call("first", 1)
		<-time.After(time.Second)
		from := ref("large", outlet.ID)
		w.must(from, "key", &text{Value: strings.Repeat("x", 50_000)})
		<-time.After(largeDeadline - time.Second)
		w.wantProgress(from, true, "queued")
		<-time.After(3 * time.Second)
		if lane := w.lane(from, outlet); lane.GetConfirmed() != 1 {
			w.t.Errorf("after its deadline, the lane is {%v}", lane)
		}
		<-time.After(time.Minute)
	})
}

func TestCallsBehindAFullQueueAreHealthy(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		calls, slots int
		to           func(string) entity.Ref
		says         string
	}{
		"lanes on disk": {400, 100, ownKey, "takes turns"},
		"a full ledger": {140, 140, func(string) entity.Ref { return outlet }, "open or unknown calls"},
	} {
		t.Run(name, func(t *testing.T) {
			withSlots(t, c.slots, takesAMinute, func(w *slowSink) {
				var ids []string
				for i := range c.calls {
					ids = append(ids, fmt.Sprint(i))
					w.must(ref("teller", ids[i]), "key", &text{Value: "out/" + c.to(ids[i]).ID})
				}
				<-time.After(30 * time.Second)
				w.wantAllHealthy("teller", ids, c.to)
				if !slices.ContainsFunc(ids, func(id string) bool {
					return strings.Contains(w.rt.LaneTrouble(0, ref("teller", id), c.to(id)), c.says)
				}) {
					w.t.Errorf("no lane says %q", c.says)
				}
				<-time.After(5 * time.Minute)
				for _, id := range ids {
					w.drained(ref("teller", id), c.to(id), 1)
				}
			})
		})
	}
}

func TestEventAfterALongCallHasTheTimeOfItsCommand(t *testing.T) {
	t.Parallel()
	withSlowSink(t, takesAMinute, func(w *slowSink) {
		w.must(ref("twice", "1"), "key", &text{})
		<-time.After(3 * time.Minute)
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.times) != 2 || !w.times[0].Equal(w.times[1]) {
			w.t.Errorf("the receiver has got the times %v", w.times)
		}
	})
}

func TestBacklogDelaysNoDeadlineAndNoOtherTenant(t *testing.T) {
	t.Parallel()
	for _, elects := range []bool{false, true} {
		withSlowSink(t, func(ctx context.Context) connectors.Result {
			select {
			case <-ctx.Done():
			case <-time.After(4 * time.Second):
			}
			return connectors.Result{Outcome: connectors.Taken}
		}, func(w *slowSink) {
			const others = 25 // more than their share of the reserve
			for i := range 500 {
				w.must(ref("large", fmt.Sprint("job", i)), "key", &text{})
			}
			urgent := ref("urgent", outlet.ID)
			w.must(urgent, "key", &text{})
			for i := range others {
				w.must(entity.Ref{Tenant: "u", Kind: "large", ID: fmt.Sprint("other", i)}, "key", &text{})
			}
			if elects {
				w.leaderships[0].stop()
				w.lead(0)
			}
			<-time.After(urgentDeadline + 3*time.Second)
			if lane := w.lane(urgent, outlet); lane.GetConfirmed() != 1 {
				w.t.Errorf("after its deadline, the lane is {%v}", lane)
			}
			running := ref("large", "job499")
			w.rt.ResumeRunningCall(running, ownKey(running.ID))
			<-time.After(4 * time.Second)
			if says := w.rt.LaneTrouble(0, running, ownKey(running.ID)); !strings.Contains(says, "queued") {
				w.t.Errorf("a lane that a worker has named says %q", says)
			}
			<-time.After(2 * others * 4 * time.Second)
			w.mu.Lock()
			defer w.mu.Unlock()
			if n := strings.Count(fmt.Sprint(w.started), "other"); n != others {
				w.t.Errorf("%d calls of the other tenant have started: %v", n, w.started)
			}
		})
	}
}
