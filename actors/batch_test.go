package actors_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors"
	"writ/actors/entity"
	"writ/base/observe"
	"writ/base/task"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// inVirtualTime runs a test in which waiting takes no time, and rows that are committed together surely share a batch.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { <-time.After(time.Minute) }) // the actor system counts late messages for a while
		test(t)
	})
}

// batchTransport sees whole batches.
type batchTransport func(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error

func (f batchTransport) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
	return f(ctx, req, answered)
}

// batchTo has one lane to b/1 for each list of events, from a/0, a/1 and so on.
func batchTo(tb testing.TB, lanes ...[]int64) *nodev1.DeliverBatchRequest {
	tb.Helper()
	req := &nodev1.DeliverBatchRequest{}
	for i, events := range lanes {
		lane := &nodev1.DeliverRequest{}
		for n, event := range events {
			lane.Rows = append(lane.Rows, &recordv1.Row{
				Source: &recordv1.Ref{Tenant: "t", Kind: "a", Id: fmt.Sprint(i)}, Destination: &recordv1.Ref{Tenant: "t", Kind: "b", Id: "1"},
				Epoch: 1, Sequence: uint64(n + 1), LaneSequence: uint64(n + 1),
				Event: &recordv1.Payload{Type: "google.protobuf.Int64Value", Data: pack(tb, &num{Value: event}).GetValue()},
			})
		}
		req.Lanes = append(req.Lanes, lane)
	}
	return req
}

// destinations names n entities of a kind for an emitter.
func destinations(kind string, from, n int) string {
	var all strings.Builder
	for i := range n {
		fmt.Fprintf(&all, "%s/%d ", kind, from+i)
	}
	return all.String()
}

// Events that come together share a record, and have the effect that they have one by one.
func TestEventsShareARecord(t *testing.T) {
	t.Parallel()
	const rejects, panics, deletes, emits, times = -1, -2, -3, 10, 100
	consumer := func(c *entity.Context, s *num, n int64) error {
		s.Value += n
		switch n {
		case rejects:
			return c.Reject(entity.NotFound, "NO", "never")
		case panics:
			panic("no")
		case deletes:
			c.Delete()
		case emits:
			c.Emit(entity.To("c", "1"), &num{Value: 1})
		case times:
			c.SetTimer(c.Source().ID, entity.Timer{After: time.Second, To: entity.To("c", "1"), Event: &num{Value: 1}})
		}
		return nil
	}
	for name, tt := range map[string]struct {
		lanes          [][]int64
		change         func(*actors.Config)
		applied        []uint64
		value, records int64
		passedOn       uint64
	}{
		"plain":     {[][]int64{{1, 2}, {3}, {4}}, nil, []uint64{2, 1, 1}, 10, 1, 0},
		"emitting":  {[][]int64{{emits, 1}, {emits, emits}}, nil, []uint64{2, 2}, 31, 1, 3},
		"timers":    {[][]int64{{1, times, times}, {times, 1}}, nil, []uint64{3, 2}, 302, 1, 2},
		"rejection": {[][]int64{{1}, {2, rejects, 9}, {3}}, nil, []uint64{1, 1, 1}, 6, 2, 0},
		"panic":     {[][]int64{{1}, {panics}, {3}}, nil, []uint64{1, 0, 1}, 4, 2, 0},
		"deletion":  {[][]int64{{1, times, deletes}, {3, 4}}, nil, []uint64{3, 2}, 7, 3, 0},
		"no rows":   {[][]int64{{1}, {}, {3}}, nil, []uint64{1, 0, 1}, 4, 1, 0},
		"limit": {[][]int64{{1, 2}, {3}}, func(c *actors.Config) {
			c.Limits = actors.DefaultLimits()
			c.Limits.State, c.Limits.Event, c.Limits.Reply, c.Limits.Record = 10, 10, 10, 80
		}, []uint64{2, 1}, 6, 3, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
				w := newWorld(t, worldConfig{kinds: []entity.Definer{kind("b", hooks{event: consumer}), kind("c", hooks{})}, change: tt.change})
				var records atomic.Int64
				w.leaderships[0].fail(func(rec *recordv1.Record) (error, bool) {
					if rec.GetCommit().GetEntity().GetKind() == "b" { // the relay commits its own records meanwhile
						records.Add(1)
					}
					return nil, true
				})
				for range 2 { // the second copy has no effect
					events := uint64(0)
					err := w.rt.DeliverBatch(t.Context(), batchTo(t, tt.lanes...), func(i int, answer *nodev1.DeliverResponse, err error) {
						refused := tt.applied[i] < uint64(len(tt.lanes[i]))
						if answer.GetApplied() != tt.applied[i] || (answer.GetRefusal() != nil) != refused || (err != nil) != (len(tt.lanes[i]) == 0) {
							t.Errorf("lane %d: %v, %v", i, answer, err)
						}
						events += answer.GetApplied()
					})
					synctest.Wait()
					value, stored := w.stored(ref("b", "1"))
					if err != nil || value != tt.value || stored.GetVersion() != events || records.Load() != tt.records {
						t.Errorf("%v: value %d at version %d after %d events in %d records", err, value, stored.GetVersion(), events, records.Load())
					}
				}
				<-time.After(3 * time.Second)
				if lane := w.lane(ref("b", "1"), ref("c", "1")); lane.GetConfirmed() != tt.passedOn {
					t.Errorf("passed on: %v, want %d", lane, tt.passedOn)
				}
			})
		})
	}
}

// The events of a commit share a batch, and a lane that flows is confirmed now and then.
func TestRowsShareBatchesAndConfirmations(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		var w *world
		var batches, confirmations atomic.Int64
		w = newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{})}, change: func(c *actors.Config) {
			c.ConfirmInterval = time.Second
			c.Transport = batchTransport(func(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
				batches.Add(1)
				return w.rt.DeliverBatch(ctx, req, answered)
			})
		}})
		w.leaderships[0].fail(func(rec *recordv1.Record) (error, bool) {
			if rec.GetLane() != nil {
				confirmations.Add(1)
			}
			return nil, true
		})
		const sources, rounds = 20, 10
		for round := range rounds {
			for i := range sources {
				w.must(ref("a", fmt.Sprint(i)), fmt.Sprint(round), &text{Value: "b/1 b/2"})
			}
			<-time.After(50 * time.Millisecond)
		}
		w.metrics.until(t, func() bool { return w.metrics.get("confirms") == 2*sources*rounds })
		// One by the first relay, which ends at once, and two by the second.
		if batches.Load() > sources*rounds || confirmations.Load() != 3*2*sources {
			t.Errorf("%d batches, %d confirmations; want at most one a commit, and three a lane", batches.Load(), confirmations.Load())
		}
	})
}

func TestEventsPauseOnlyAfterACallWithSeveral(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{})}})
		began := time.Now()
		for i, step := range []struct {
			to      string
			applied int
		}{{"b/1", 1}, {"b/1", 2}, {"b/1 b/2", 4}, {"b/1", 4}} {
			w.must(ref("a", fmt.Sprint(i)), "k", &text{Value: step.to})
			synctest.Wait()
			if applied := w.metrics.get("events_applied"); applied != step.applied || time.Since(began) > 0 {
				t.Errorf("command %d: %d events are applied after %v, want %d", i, applied, time.Since(began), step.applied)
			}
		}
		w.metrics.until(t, func() bool { return w.metrics.get("events_applied") == 5 })
	})
}

func TestEventsPauseLongerOnACongestedNode(t *testing.T) {
	for name, c := range map[string]struct {
		congested bool
		events    int
		pause     time.Duration
	}{
		"few events":             {false, 3, 2 * time.Millisecond},
		"few events, congested":  {true, 3, 10 * time.Millisecond},
		"many events":            {false, 30, 10 * time.Millisecond},
		"many events, congested": {true, 30, 50 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
				tasks := task.NewRunner(slog.New(slog.DiscardHandler))
				w := newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{})}, change: func(c *actors.Config) { c.Tasks = tasks }})
				if c.congested {
					tasks.NoteCongestion()
				}
				for i, to := range []string{destinations("b", 0, c.events), "b/0"} {
					w.must(ref("a", fmt.Sprint(i)), "k", &text{Value: to})
					synctest.Wait()
				}
				for i, wait := range []time.Duration{c.pause - 1, 1} {
					<-time.After(wait)
					synctest.Wait()
					if applied := w.metrics.get("events_applied"); applied != c.events+i {
						t.Errorf("step %d: %d events are applied, want %d", i, applied, c.events+i)
					}
				}
			})
		})
	}
}

// Deliveries that hang hold up no other lane, in their batch or behind it.
func TestHangingLanesHoldUpNoOther(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		hanging := 700
		if os.Getenv("WRIT_LONG") != "" {
			hanging = 7000
		}
		free := make(chan struct{})
		var begun atomic.Int64
		w := newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{}), kind("hangs", hooks{event: func(*entity.Context, *num, int64) error {
			begun.Add(1)
			<-free
			return nil
		}})}})
		for round := range 70 {
			w.must(ref("a", "1"), fmt.Sprint(round), &text{Value: destinations("hangs", round*hanging/70, hanging/70) + "b/1"})
			<-time.After(50 * time.Millisecond)
			if lane := w.lane(ref("a", "1"), ref("b", "1")); lane.GetConfirmed() != uint64(round+1) {
				t.Errorf("beside %d that hang: %v", begun.Load(), lane)
			}
		}
		if begun.Load() != int64(hanging) {
			t.Errorf("%d hang, want %d", begun.Load(), hanging)
		}
		close(free)
		w.metrics.until(t, func() bool { return w.metrics.get("confirms") == hanging+70 })
	})
}

// An entity that needs longer for its lanes than a batch may take answers those it has done.
func TestSlowEntityAnswersInParts(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newWorld(t, worldConfig{kinds: []entity.Definer{kind("b", hooks{event: func(*entity.Context, *num, int64) error {
			<-time.After(4 * time.Second)
			return nil
		}})}})
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		applied := uint64(0)
		err := w.rt.DeliverBatch(ctx, batchTo(t, []int64{1}, []int64{1}, []int64{1}, []int64{1}), func(_ int, answer *nodev1.DeliverResponse, _ error) {
			applied += answer.GetApplied()
		})
		if applied != 2 || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("%d lanes answered, then %v", applied, err)
		}
	})
}

// sendTracer counts spans of sends.
type sendTracer struct {
	observe.Tracer
	open, good, bad atomic.Int64
}

type sendSpan struct {
	observe.Span
	of *sendTracer
}

func (s *sendTracer) Follow(_ string, step observe.SpanName, _ ...slog.Attr) observe.Span {
	if step != observe.SendSpan {
		return nil
	}
	s.open.Add(1)
	return sendSpan{of: s}
}

func (s sendSpan) End(err error) {
	s.of.open.Add(-1)
	if err == nil {
		s.of.good.Add(1)
	} else {
		s.of.bad.Add(1)
	}
}

// Of a batch that breaks off, the lanes without an answer are sent again, and only they.
// The span of each send tells of its own lane.
func TestBatchBreaksOff(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		var w *world
		var unanswered atomic.Int64 // the two retries may or may not share a batch
		spans := &sendTracer{}
		w = newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{})}, change: func(c *actors.Config) {
			c.Tracer, c.Retry.Steady = spans, true
			c.Transport = batchTransport(func(ctx context.Context, req *nodev1.DeliverBatchRequest, answered answerFunc) error {
				unanswered.Add(int64(len(req.GetLanes()) - 1))
				return errors.Join(w.rt.DeliverBatch(ctx, &nodev1.DeliverBatchRequest{Lanes: req.GetLanes()[:1]}, answered), errors.New("the link broke"))
			})
		}})
		req := w.request(submitted{ref: ref("a", "1"), key: "k", command: &text{Value: "b/1 b/2 b/3"}})
		req.Trace = "00-trace"
		if _, err := w.rt.Forward(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		w.metrics.until(t, func() bool { return w.metrics.get("confirms") == 3 })
		if applied := w.metrics.get("events_applied"); applied != 3 || spans.good.Load() != 3 || spans.open.Load() != 0 {
			t.Errorf("%d applied; sends: %d good, %d open", applied, spans.good.Load(), spans.open.Load())
		}
		if bad := spans.bad.Load(); bad < 2 || bad != unanswered.Load() {
			t.Errorf("%d sends have failed, and %d got no answer", bad, unanswered.Load())
		}
	})
}

// An operator skips a row whose refusal is still on its way back: that parks nothing.
func TestChangeInTheMiddleOfABatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w, back := newSkipped(t), make(chan struct{})
		w.transport.set(func(req *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			if row := req.GetRows()[0]; row.GetDestination().GetId() == "1" && row.GetLaneSequence() == 1 && row.GetEvent() != nil {
				<-back
				return &nodev1.DeliverResponse{Refusal: &nodev1.Refusal{Kind: nodev1.Refusal_HOP_LIMIT}}, nil
			}
			return deliver()
		})
		w.world.must(w.a, "k", &text{Value: "x/1 x/1 x/2"})
		w.drained(w.a, ref("x", "2"), 1)
		w.must(w.skip())
		close(back)
		<-time.After(time.Second)
		if lane := w.lane(w.a, w.x); !proto.Equal(lane, &recordv1.Lane{Numbered: 2, Confirmed: 2, Skipped: 1, UsedAt: lane.GetUsedAt(), Chain: lane.GetChain()}) {
			t.Errorf("lane %v", lane)
		}
	})
}

// A shard is closed while a batch's records and an operator's change are in flight: all
// are answered, and the next leader applies each row once.
func TestCloseInTheMiddleOfABatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newSkipped(t)
		w.leaderships[0].holdOnly(func(rec *recordv1.Record) bool {
			return rec.GetLane() != nil || rec.GetCommit().GetEntity().GetId() == "2"
		})
		w.world.must(w.a, "k", &text{Value: "x/1 x/2 x/2"})
		w.held(0, 2) // the confirmation of one lane, the record of the other
		changed := make(chan error)
		go func() {
			changed <- w.change(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}})
		}()
		synctest.Wait()
		w.rt.Drop(0)
		wantReason(t, <-changed, entity.OutcomeUnknown)
		w.leaderships[0].end(nil)
		w.must(w.rt.Open(0, w.stores[0]))
		wantReason(t, w.rt.DeliverBatch(t.Context(), batchTo(t, []int64{1}), nil), entity.NotExecuted)
		w.lead(0)
		for i := range int64(2) {
			to := ref("x", fmt.Sprint(i+1))
			w.drained(w.a, to, uint64(i+1))
			if value, _ := w.stored(to); value != i+1 {
				t.Errorf("%v has applied %d events", to, value)
			}
		}
	})
}

// A destination may send a lane away for up to five minutes, as often as it likes.
func TestComeAgainLater(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		tries := make(chan time.Time, 20)
		w := newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("b", hooks{})}, change: func(c *actors.Config) {
			c.MaxAttempts = 1
			c.HoldBack = func(*nodev1.DeliverRequest) error {
				tries <- time.Now()
				return entity.Errorf(entity.Overloaded, "later").Retry(time.Hour)
			}
		}})
		w.must(ref("a", "1"), "k", &text{Value: "b/1"})
		first, _, third := <-tries, <-tries, <-tries
		if lane := w.lane(ref("a", "1"), ref("b", "1")); third.Sub(first).Round(time.Second) != 10*time.Minute || lane.GetAttempts() != 0 {
			t.Errorf("third try after %v; lane %v", third.Sub(first), lane)
		}
	})
}

// Rows and operators' changes that come just as an idle relay ends go to the next one.
func TestRelayComesAndGoes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := newSkipped(t)
		const rounds = 100
		for i := range rounds {
			if i%2 == 1 {
				w.must(w.change(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}}))
			}
			w.world.must(w.a, fmt.Sprint(i), &text{Value: "x/1"})
			<-time.After(4 * time.Second) // until its second check
			if lane := w.lane(w.a, w.x); lane.GetConfirmed() != uint64(i+1) {
				t.Fatalf("round %d: lane %v", i, lane)
			}
		}
	})
}

// A delivery that still waits for room when its lane is paused does not leave: it would take
// along even rows that are younger than the pause.
func TestPauseHoldsAQueuedDelivery(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) { //nolint:thelper // the test itself
		w := &skipped{newWorld(t, worldConfig{kinds: []entity.Definer{emitter("a"), kind("x", hooks{})}, change: func(c *actors.Config) {
			c.Limits = actors.DefaultLimits()
			c.Limits.EntityCalls = 4 // one delivery at a time
		}}), ref("a", "1"), ref("x", "1")}
		free := make(chan struct{})
		w.transport.set(func(_ *nodev1.DeliverRequest, deliver deliverFunc) (*nodev1.DeliverResponse, error) {
			<-free
			return deliver()
		})
		w.world.must(ref("a", "2"), "ahead", &text{Value: "x/1"})
		<-time.After(time.Second)
		w.world.must(w.a, "before", &text{Value: "x/1 x/1"})
		w.pause()
		w.world.must(w.a, "after", &text{Value: "x/1"})
		close(free)
		<-time.After(time.Second)
		if mark := w.mark(); mark != nil {
			t.Errorf("applied while paused: %v", mark)
		}
		w.must(w.change(&recordv1.LaneUpdate{Change: &recordv1.LaneUpdate_Resume{Resume: true}}))
		w.drained(w.a, w.x, 3)
	})
}
