package sink

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/apps/remote"
	"writ/base/workerproto"
	"writ/connectors"
)

// poolRunner asks a pool for the limit of the function without a name.
type poolRunner struct{ *remote.Pool }

func (r poolRunner) Demand(*connectors.Event) *remote.Demand {
	return &remote.Demand{Pool: r.Pool, Kind: func() *remote.Kind { return nil }}
}

// unservedRunner has a function for which no worker is connected.
type unservedRunner struct{ *remote.Pool }

func (r unservedRunner) Demand(*connectors.Event) *remote.Demand {
	return &remote.Demand{Pool: r.Pool, Kind: func() *remote.Kind { return &remote.Kind{App: "app"} }}
}

func TestWhatEndsTheWaitForAWorker(t *testing.T) {
	t.Parallel()
	for _, expires := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s, err := define(t, `{"a": {"own": {}}}`)
			if err != nil {
				t.Fatal(err)
			}
			s.cfg.Clock = time.Now
			k, pool, rows := s.view().sinks["a"], remote.NewPool(remote.Config{}), posted("x")
			k.runner = unservedRunner{pool}
			rows[0].Deadline = time.Now().Add(time.Second).UnixNano()
			step := s.Next(Lane{Rows: rows, Turn: s.Next(Lane{Rows: rows}).Turn})
			if step.Ledger != nil || !ProgressOf(step.Trouble).LacksWorker || pool.Failures()[remote.Failure{App: "app", Reason: remote.NoWorker}] != 1 {
				t.Fatalf("the step is %+v, and the failures are %v", step, pool.Failures())
			}
			if !expires {
				k.runner = nil
				if step = s.Next(Lane{Rows: rows}); step.Attempt == nil {
					t.Errorf("with another connector, the step is %+v", step)
				}
				return
			}
			<-time.After(time.Second)
			ended := s.Next(Lane{Rows: rows}).Ledger.GetEnded()
			if len(ended) != 1 || ended[0].GetAttempts() != 0 || ended[0].GetReason() != "its last error was: no worker" {
				t.Errorf("at its deadline, the call has ended as %v", ended)
			}
		})
	}
}

func TestALimitedFunctionUsesItsSinksRateOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pool := remote.NewPool(remote.Config{Logger: slog.New(slog.DiscardHandler)})
		defer pool.Close()
		node, worker := net.Pipe()
		go pool.Serve(node, node, remote.Peer{})
		go func() { _, _ = io.Copy(io.Discard, worker) }()
		room := &workerproto.Frame{Type: workerproto.Room, Places: []workerproto.Places{{Free: 1}}}
		if err := room.Write(worker); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		s, err := define(t, `{"a": {"own": {}}}`)
		if err != nil {
			t.Fatal(err)
		}
		k := s.view().sinks["a"]
		k.runner = poolRunner{pool}
		k.limiter.rate = 1
		rows := posted("x")
		if attempt, _ := s.Direct(rows[0], func() bool { return true }); attempt != nil {
			t.Fatal("a function with a limit was called directly")
		}
		if step := s.begin(nil, rows); step.Attempt == nil {
			t.Errorf("the sink's first call waits: %+v", step)
		}
	})
}
