package rpc

import (
	"context"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	writv1 "writ/proto/writ/v1"
)

type (
	request  = writv1.SubmitRequest
	response = writv1.SubmitResponse
	wire     = writv1.EntityService_SubmitStreamServer
)

type peer struct {
	writv1.UnimplementedEntityServiceServer
	serve func(wire) error
}

func (p peer) SubmitStream(w wire) error { return p.serve(w) }

// connect runs real gRPC under virtual time, and lets the client try a stream.
func connect(t *testing.T, serve func(wire) error) *Mux[*request, *response] {
	t.Helper()
	l, server := bufconn.Listen(1<<16), grpc.NewServer(grpc.StaticStreamWindowSize(1<<16))
	writv1.RegisterEntityServiceServer(server, peer{serve: serve})
	go func() { _ = server.Serve(l) }()
	conn, err := grpc.NewClient("passthrough:///peer", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	c := NewMux(MuxConfig[*request, *response]{
		Open: func(ctx context.Context) (grpc.ClientStream, error) {
			return writv1.NewEntityServiceClient(conn).SubmitStream(ctx)
		},
		Wrap: func(req *request, tag uint64, control *writv1.StreamControl) proto.Message {
			return &request{IdempotencyKey: req.GetIdempotencyKey(), Tag: tag, Control: control}
		},
		New: func() *response { return new(response) },
	})
	t.Cleanup(func() {
		_ = conn.Close()
		c.Close()
		server.Stop()
	})
	c.Prepare()
	synctest.Wait()
	return c
}

func accept(w wire, window uint32) {
	_, _ = w.Recv()
	_ = w.Send(&response{Notice: &writv1.StreamNotice{Window: window}})
}

// echo answers every request after a delay, until the client closes its side.
func echo(w wire, delay time.Duration) error {
	for req, err := w.Recv(); err == nil; req, err = w.Recv() {
		<-time.After(delay)
		_ = w.Send(&response{Tag: req.GetTag()})
	}
	return nil
}

func expect(t *testing.T, c *Mux[*request, *response], key string, want SendStatus, code codes.Code) {
	t.Helper()
	if _, sendStatus, err := c.Call(t.Context(), &request{IdempotencyKey: key}); sendStatus != want || status.Code(err) != code {
		t.Errorf("%q: outcome %d, %v; want outcome %d, %v", key, sendStatus, err, want, code)
	}
}

func TestPeersWithoutStreamsGetNoCommandAndFewTries(t *testing.T) {
	t.Parallel()
	for name, serve := range map[string]func(wire) error{
		"older node":         func(w wire) error { return echo(w, 0) },
		"proxy that refuses": func(wire) error { return status.Error(codes.Unimplemented, "") },
		"proxy that buffers": func(w wire) error { <-w.Context().Done(); return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			var tries atomic.Int64
			c := connect(t, func(w wire) error { tries.Add(1); return serve(w) })
			for range 600 {
				expect(t, c, name, Declined, codes.OK)
				c.Prepare()
				<-time.After(time.Second)
			}
			if n := tries.Load(); n < 5 || n > 30 {
				t.Errorf("%s: %d tries in ten minutes", name, n)
			}
		})
	}
}

// Nobody waits beyond the deadline, and what was declined never arrives.
func TestFrozenNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const calls = 40
		var sent, arrived, abandoned atomic.Int64
		c := connect(t, func(w wire) error {
			accept(w, calls)
			<-time.After(5 * time.Second)
			for req, err := w.Recv(); err == nil; req, err = w.Recv() {
				if req.GetControl().GetAbandon() {
					abandoned.Add(1)
				} else {
					arrived.Add(1)
				}
			}
			return nil
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		var callers sync.WaitGroup
		for range calls {
			callers.Go(func() {
				if _, sendStatus, _ := c.Call(ctx, &request{IdempotencyKey: strings.Repeat("k", MaxMuxRequestBytes/2)}); sendStatus == Sent {
					sent.Add(1)
				}
			})
		}
		synctest.Wait()
		expect(t, c, "beyond the window", Declined, codes.OK)
		callers.Wait()
		if took := time.Since(began); took != time.Second {
			t.Errorf("the callers waited for %s", took)
		}
		<-time.After(time.Minute)
		if n := sent.Load(); n == 0 || n == calls || arrived.Load() != n || abandoned.Load() != n {
			t.Errorf("%d sent, %d arrived, %d abandoned", n, arrived.Load(), abandoned.Load())
		}
	})
}

func TestStatusOfTheStreamIsNotThatOfACommand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, func(w wire) error {
			accept(w, 1)
			_, _ = w.Recv()
			return status.Error(codes.Unimplemented, "would mean: not executed")
		})
		expect(t, c, "cannot be encoded: \xff", Declined, codes.OK)
		expect(t, c, "cut", Sent, codes.Unavailable)
		expect(t, c, "after the cut", Declined, codes.OK)
	})
}

func TestOldStreamFinishesBesideItsSuccessor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int64
		c := connect(t, func(w wire) error {
			defer ended.Add(1)
			accept(w, 8)
			return echo(w, 2*lifetime)
		})
		go expect(t, c, "slow", Sent, codes.OK)
		<-time.After(lifetime + time.Second)
		expect(t, c, "between two streams", Declined, codes.OK)
		c.Prepare()
		synctest.Wait()
		expect(t, c, "on the next", Sent, codes.OK)
		synctest.Wait()
		if ended.Load() != 2 {
			t.Errorf("%d of 2 streams have ended", ended.Load())
		}
	})
}

func TestStreamsStayWithinAProxysLimitForRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := connect(t, func(w wire) error {
			_ = w.SetHeader(metadata.Pairs("server", "nginx"))
			accept(w, 8)
			bytes := 0
			for req, err := w.Recv(); err == nil; req, err = w.Recv() {
				bytes += proto.Size(req)
				if bytes > 1<<20 {
					return status.Error(codes.Internal, "too large a body")
				}
				_ = w.Send(&response{Tag: req.GetTag()})
			}
			return nil
		})
		declined := 0
		for range 100 {
			_, sendStatus, err := c.Call(t.Context(), &request{IdempotencyKey: strings.Repeat("k", 40_000)})
			if err != nil {
				t.Fatal(err)
			}
			if sendStatus == Declined {
				declined++
				c.Prepare()
				synctest.Wait()
			}
		}
		if declined != 3 {
			t.Errorf("%d commands fell between four streams", declined)
		}
	})
}

func TestClosingNodeIsLeftAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var left atomic.Bool
		c := connect(t, func(w wire) error {
			defer left.Store(true)
			accept(w, 8)
			req, _ := w.Recv()
			_ = w.Send(&response{Notice: &writv1.StreamNotice{Closing: true}})
			_ = w.Send(&response{Tag: req.GetTag()})
			return echo(w, 0)
		})
		expect(t, c, "in flight", Sent, codes.OK)
		expect(t, c, "later", Declined, codes.OK)
		synctest.Wait()
		if !left.Load() {
			t.Error("the stream is still open")
		}
	})
}
