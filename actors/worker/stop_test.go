package worker

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/base/workerproto"
	v1 "writ/test/proto/writ/conformance/v1"
)

// eagerNode accepts a worker after the time that is its name. It sends work then, and again after the worker's leave.
func eagerNode(w http.ResponseWriter, r *http.Request) {
	delay, _ := time.ParseDuration(r.URL.Query().Get("name"))
	<-time.After(delay)
	conn, in, _ := http.NewResponseController(w).Hijack()
	defer func() { _ = conn.Close() }()
	add := workerproto.Message{Type: "writ.conformance.v1.Add"}
	tasks := workerproto.Header{Type: workerproto.Tasks, Tasks: []workerproto.Task{{Kind: "box", Steps: []workerproto.Step{{Handler: workerproto.Command, Message: add}}}}}
	call := workerproto.Header{Type: workerproto.Call, Call: &workerproto.FunctionCall{Sink: "out", Source: workerproto.Address{Kind: "box"}, Message: add, Timeout: 60e6}}
	send := func(headers ...workerproto.Header) {
		for _, h := range headers {
			_ = (&workerproto.Frame{Header: h}).Write(conn) // the worker may have left
		}
	}
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\n\r\n")
	send(workerproto.Header{Type: workerproto.Ping, Node: "n1", Current: true}, tasks, call)
	for {
		f, err := workerproto.Read(in, func() int { return workerproto.MaxFrame })
		if err != nil {
			return
		}
		if f.Type == workerproto.Leave {
			send(tasks, call, workerproto.Header{Type: workerproto.Bye})
		}
	}
}

func TestNothingRunsAfterRunHasReturned(t *testing.T) {
	t.Parallel()
	var connections, workers sync.WaitGroup
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		connections.Add(1)
		defer connections.Done()
		eagerNode(w, r)
	}))
	var handled, called, late atomic.Int32
	for i := range 300 {
		var returned atomic.Bool
		note := func(runs *atomic.Int32) {
			runs.Add(1)
			if returned.Load() {
				late.Add(1)
			}
		}
		boxes := entity.NewKind[*v1.Box]("box")
		entity.Handle(boxes, func(_ *entity.Context, b *v1.Box, _ *v1.Add) (*v1.Box, error) {
			note(&handled)
			return b, nil
		})
		registry, err := entity.NewRegistry(boxes)
		if err != nil {
			t.Fatal(err)
		}
		function := Function(entity.NewSink[*v1.Add, *v1.Box](entity.Name[*v1.Box]("box"), "out", ""), func(context.Context, SinkCall, *v1.Add) (*v1.Box, error) {
			note(&called)
			return &v1.Box{}, nil
		})
		delay := time.Duration(i%2*2*i) * time.Millisecond
		cfg := Config{URLs: []string{node.URL}, Name: delay.String(), Logger: slog.New(slog.DiscardHandler)}
		workers.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*time.Millisecond)
			defer cancel()
			if err := run(ctx, cfg, App{Functions: []SinkFunction{function}}, registry, ""); err != nil {
				t.Error(err)
			}
			returned.Store(true)
		})
	}
	workers.Wait()
	node.Close()
	connections.Wait()
	if handled.Load() == 0 || called.Load() == 0 || late.Load() > 0 {
		t.Errorf("of %d handlers and %d functions, %d ran after their worker had stopped", handled.Load(), called.Load(), late.Load())
	}
}
