package node_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/cmd/node/node"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// clocks are the wall clocks of nodes.
type clocks struct {
	mu  sync.Mutex
	off map[string]time.Duration // by so much they are wrong
}

// of is a node's clock. It has no monotonic reading.
func (w *clocks) of(name string) func() time.Time {
	return func() time.Time {
		w.mu.Lock()
		defer w.mu.Unlock()
		return time.Now().Round(0).Add(w.off[name])
	}
}

// set says by how much each node's clock is off; the others are right.
func (w *clocks) set(off map[string]time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.off = off
}

// A clock that is a year ahead for a moment is reported, and fires no timer early, even on a single node.
func TestClockJumpFiresNoTimer(t *testing.T) { virtual.Test(t, testClockJumpFiresNoTimer) }

func testClockJumpFiresNoTimer(t *testing.T) {
	k, wrong := &alarms{}, &clocks{}
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Kinds, cfg.Clock, cfg.ClockStepHold, cfg.Shards = k.kinds(), wrong.of(cfg.ID), time.Minute, 1
	})
	cl := c.client()
	for id, after := range map[string]string{"late": "1h", "soon": "1s"} {
		if _, err := cl.Submit(t.Context(), "alarm", id, "k", &wrapperspb.StringValue{Value: "set " + after}, client.SubmitOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	wrong.set(map[string]time.Duration{"n1": 365 * 24 * time.Hour})
	c.awaitPrecondition("n1", "clocks_agree", false)
	if _, err := c.admin().Resume(t.Context(), &nodev1.ResumeRequest{}); err == nil || !strings.Contains(err.Error(), "its clock has jumped") {
		t.Errorf("a fence time must not come from this clock: %v", err)
	}
	<-time.After(2 * time.Second) // the first timers fall due meanwhile, which wakes the shard
	wrong.set(nil)
	eventually(t, func(ctx context.Context) (any, error) {
		res, err := cl.Read(ctx, "alarm", "soon", client.ReadOptions{})
		if err != nil {
			return nil, err
		}
		if n, _ := res.State.(*wrapperspb.Int64Value); n.GetValue() != 10 {
			return nil, fmt.Errorf("%d timers have fired", n.GetValue())
		}
		return nil, nil
	})
	metrics := c.metrics(t.Context(), "n1")
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.early) > 0 || !strings.Contains(metrics, "writ_clock_incidents_total 1") {
		t.Errorf("timers fired early by %v, or the jump was not counted once", k.early)
	}
}

// The clocks start an hour behind, and are corrected together. That shortens no timer and no deadline, whether
// it was set before the correction or while the new time was not trusted yet, and although all nodes restart.
func TestCorrectedClockShortensNoDelay(t *testing.T) {
	t.Parallel()
	const delay = 3 * time.Minute
	for _, size := range []int{1, 3} {
		virtual.Run(t, fmt.Sprint(size), func(t *testing.T) {
			ended := make(chan time.Time, 10)
			order := entity.NewKind[*wrapperspb.Int64Value]("order")
			entity.Handle(order, func(c *entity.Context, s *wrapperspb.Int64Value, cmd *wrapperspb.StringValue) (*wrapperspb.Int64Value, error) {
				if cmd.GetValue() == "fire" {
					ended <- time.Now()
					return s, nil
				}
				c.SetTimer("t", entity.Timer{After: delay, Command: wrapperspb.String("fire")})
				if cmd.GetValue() == "timer" {
					return s, nil
				}
				return s, c.ReplyLater(delay)
			})
			wrong := &clocks{}
			wrong.set(map[string]time.Duration{"n1": -time.Hour, "n2": -time.Hour, "n3": -time.Hour})
			c := newSecuredCluster(t, size, func(cfg *node.Config) {
				cfg.Kinds, cfg.Clock, cfg.ClockStepHold, cfg.Shards = []entity.Definer{order}, wrong.of(cfg.ID), time.Minute, 1
			})
			cl := c.client()
			var due []time.Time
			for _, id := range []string{"before", "after"} {
				due = append(due, time.Now().Add(delay), time.Now().Add(delay))
				go func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					if _, err := cl.Submit(ctx, "order", id, "k", wrapperspb.String("set"), client.SubmitOptions{IssuedAt: time.Now().Add(-time.Hour)}); err != nil {
						t.Error(err)
					}
					ended <- time.Now()
				}()
				<-time.After(10 * time.Second)
				wrong.set(nil)
				<-time.After(10 * time.Second)
			}
			for _, want := range due {
				if late := (<-ended).Sub(want); late < 0 || late > 10*time.Second {
					t.Errorf("a delay of %v took %v", delay, delay+late)
				}
			}

			want := time.Now().Add(delay)
			if _, err := cl.Submit(t.Context(), "order", "restart", "k", wrapperspb.String("timer"), client.SubmitOptions{}); err != nil {
				t.Fatal(err)
			}
			wrong.set(map[string]time.Duration{"n1": time.Hour, "n2": time.Hour, "n3": time.Hour})
			<-time.After(10 * time.Second)
			c.stop()
			c.start()
			if late := (<-ended).Sub(want); late < 0 || late > 10*time.Second {
				t.Errorf("across a restart, a delay of %v took %v", delay, delay+late)
			}
		})
	}
}

// newPayerCluster has one shard, and a kind that sends each command to the sink "edge".
func newPayerCluster(t *testing.T, size int, wrong *clocks) *testCluster {
	t.Helper()
	payer := entity.NewKind[*wrapperspb.Int64Value]("payer")
	entity.Handle(payer, func(c *entity.Context, s *wrapperspb.Int64Value, cmd *wrapperspb.StringValue) (*wrapperspb.Int64Value, error) {
		c.Emit(entity.To("edge", "a"), cmd)
		return s, nil
	})
	return newSecuredCluster(t, size, func(cfg *node.Config) {
		cfg.Kinds, cfg.Clock, cfg.ClockStepHold, cfg.Shards = []entity.Definer{payer}, wrong.of(cfg.ID), time.Minute, 1
	})
}

// A leader whose clock is wrong signs a webhook with the time of the other nodes.
func TestWrongClockSignsNothing(t *testing.T) { virtual.Test(t, testWrongClockSignsNothing) }

func testWrongClockSignsNothing(t *testing.T) {
	wrong, stamps := &clocks{}, make(chan string, 1)
	receiver := virtual.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { stamps <- r.Header.Get("Webhook-Timestamp") }))
	defer receiver.Close()
	off := map[string]time.Duration{"n1": time.Hour, "n2": time.Hour, "n3": time.Hour}
	wrong.set(maps.Clone(off))
	c := newPayerCluster(t, 3, wrong)
	c.setDefinition(nodev1.Definition_SINK, `{"webhook": {"url": "`+receiver.URL+`"}}`)
	<-time.After(10 * time.Second)
	status, err := c.admin().Status(t.Context(), &nodev1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	off[status.GetShards()[0].GetLeader()] = 0
	wrong.set(off)
	if _, err := c.client().Submit(t.Context(), "payer", "a", "k", wrapperspb.String("pay"), client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	stamp, _ := strconv.ParseInt(<-stamps, 10, 64)
	if ahead := time.Until(time.Unix(stamp, 0)); ahead.Round(time.Minute) != time.Hour {
		t.Errorf("the signature's time is %v ahead of the leader's clock, want an hour", ahead)
	}
}

// A sink repeats its call, instead of parking it, although the clock goes back between two attempts.
func TestClockJumpParksNoCall(t *testing.T) { virtual.Test(t, testClockJumpParksNoCall) }

func testClockJumpParksNoCall(t *testing.T) {
	wrong, calls := &clocks{}, make(chan time.Time, 10)
	var failed atomic.Bool
	receiver := virtual.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !failed.Swap(true) {
			wrong.set(map[string]time.Duration{"n1": -400 * 24 * time.Hour})
			w.WriteHeader(http.StatusInternalServerError)
		}
		calls <- time.Now()
	}))
	defer receiver.Close()
	c := newPayerCluster(t, 1, wrong)
	c.setDefinition(nodev1.Definition_SINK, `{"http": {"key_window": "24h", "url": "`+receiver.URL+`"}}`)
	if _, err := c.client().Submit(t.Context(), "payer", "a", "k", wrapperspb.String("pay"), client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	<-calls
	<-time.After(30 * time.Second)
	corrected := time.Now()
	wrong.set(nil)
	select {
	case at := <-calls:
		if at.Before(corrected) {
			t.Error("the call was repeated while the age of its key was not known")
		}
	case <-time.After(time.Minute):
		t.Error("the call was not repeated")
	}
}

// A test advances Config.Clock by hand, and expects its timers to fire.
func TestProvidedClockIsTrusted(t *testing.T) { virtual.Test(t, testProvidedClockIsTrusted) }

func testProvidedClockIsTrusted(t *testing.T) {
	var now atomic.Int64
	now.Store(time.Now().UnixNano())
	k := &alarms{}
	c := newCluster(t, 1, func(cfg *node.Config) {
		cfg.Kinds, cfg.Clock, cfg.Shards = k.kinds(), func() time.Time { return time.Unix(0, now.Load()) }, 1
	})
	cl := c.client()
	if _, err := cl.Submit(t.Context(), "alarm", "a", "k", &wrapperspb.StringValue{Value: "set 1h"}, client.SubmitOptions{}); err != nil {
		t.Fatal(err)
	}
	now.Add(int64(2 * time.Hour))
	eventually(t, func(ctx context.Context) (any, error) {
		res, err := cl.Read(ctx, "alarm", "a", client.ReadOptions{})
		if err != nil {
			return nil, err
		}
		if n, _ := res.State.(*wrapperspb.Int64Value); n.GetValue() != 10 {
			return nil, fmt.Errorf("%d timers have fired", n.GetValue())
		}
		return nil, nil
	})
	if !strings.Contains(c.metrics(t.Context(), "n1"), "writ_clock_incidents_total 0") {
		t.Error("the node has distrusted the clock")
	}
}
