package sink

import (
	"io"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"

	"writ/connectors"
	"writ/internal/base/format"
	"writ/internal/base/workerproto"
	"writ/internal/kinds/remote"
)

// poolRunner asks a pool for the limit of the function without a name.
type poolRunner struct{ *remote.Pool }

func (r poolRunner) Demand(*connectors.Event) *remote.Demand {
	return &remote.Demand{Pool: r.Pool, Kind: func() *remote.Kind { return nil }}
}

func TestALimitedFunctionUsesItsSinksRateOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pool := remote.NewPool(remote.Config{Logger: slog.New(slog.DiscardHandler)})
		defer pool.Close()
		node, worker := net.Pipe()
		go pool.Serve(node, node, remote.Peer{})
		go func() { _, _ = io.Copy(io.Discard, worker) }()
		room := &workerproto.Frame{Header: workerproto.Header{Type: workerproto.Room, Places: []workerproto.Places{{Free: 1}}}}
		if err := room.Write(worker); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		s, err := define(t, `{"a": {"own": {}}}`)
		if err != nil {
			t.Fatal(err)
		}
		s.cfg.State().ActiveFormat = format.DirectCalls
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
