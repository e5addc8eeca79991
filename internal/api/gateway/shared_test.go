package gateway_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
	"writ/base/model"
	"writ/internal/api/auth"
	"writ/internal/api/route"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// The ways by which a command reaches its host.
const (
	direct    = writv1.EntityService_SubmitStream_FullMethodName
	forwarded = nodev1.ForwardService_ForwardStream_FullMethodName
	unary     = writv1.EntityService_Submit_FullMethodName
)

// sharedWorld is the Go client before two real gateways, of which n1 leads. Their host
// does what a command's key says, and replies with the way that the command came.
type sharedWorld struct {
	*cluster
	caller  *client.Client
	held    chan context.Context
	release chan struct{}
}

func newSharedWorld(tb testing.TB, s setup, cfg client.Config, nodes ...string) *sharedWorld {
	tb.Helper()
	w := &sharedWorld{held: make(chan context.Context, 16), release: make(chan struct{})}
	host := &fakeHost{forward: w.forward}
	s.hosts, s.leader = map[string]route.Executor{"n1": host, "n2": host}, "n1"
	w.cluster = start(tb, s)
	for _, node := range nodes {
		address, _ := w.table.Address(node)
		cfg.Addresses = append(cfg.Addresses, address)
	}
	cfg.AttemptTimeout = time.Hour
	var err error
	w.caller, err = client.New(cfg)
	must(tb, err)
	tb.Cleanup(func() { _ = w.caller.Close() })
	return w
}

func (w *sharedWorld) forward(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	if req.GetRead() != nil {
		return w.answerRead(c, req)
	}
	switch req.GetSubmit().GetIdempotencyKey() {
	case "hold":
		w.held <- c
		select {
		case <-w.release:
		case <-c.Done():
			return nil, c.Err()
		}
	case "reject":
		return submitted(&writv1.SubmitResponse{Replayed: true, Rejection: stored(codes.OutOfRange, "LIMIT", "no")}), nil
	case "reuse":
		return nil, model.Errorf(model.KeyReused, "no")
	case "large":
		return submitted(&writv1.SubmitResponse{Reply: &anypb.Any{Value: make([]byte, 1<<20)}}), nil
	}
	method, _ := grpc.Method(c)
	return submitted(&writv1.SubmitResponse{Reply: packed(&accountv1.Balance{Currency: method})}), nil
}

func (w *sharedWorld) submit(c context.Context, key string, bytes int) (way string, err error) {
	out, err := w.caller.Submit(c, "account", "a", key, &accountv1.Deposit{Reference: strings.Repeat("x", bytes)}, client.SubmitOptions{})
	if err != nil {
		return "", err
	}
	if out.Attempts > 1 {
		return "", fmt.Errorf("%d attempts", out.Attempts)
	}
	return out.Reply.(*accountv1.Balance).GetCurrency(), nil
}

// await sends until several commands in a row have come one way.
func (w *sharedWorld) await(tb testing.TB, want string) {
	tb.Helper()
	c := ctx(tb)
	for row := 0; row < 8; row++ {
		way, err := w.submit(c, "k", 0)
		must(tb, err)
		if way != want {
			row = 0
		}
	}
}

// hold returns once the host has a command, with the context that it has there.
func (w *sharedWorld) hold(c context.Context) (context.Context, <-chan error) {
	result := make(chan error, 1)
	go func() {
		_, err := w.submit(c, "hold", 0)
		result <- err
	}()
	return <-w.held, result
}

func bothWays(t *testing.T, cfg client.Config, test func(*testing.T, *sharedWorld)) {
	t.Helper()
	for node, way := range map[string]string{"n1": direct, "n2": forwarded} {
		t.Run("through "+node, func(t *testing.T) {
			t.Parallel()
			w := newSharedWorld(t, setup{}, cfg, node)
			w.await(t, way)
			test(t, w)
		})
	}
}

func TestSharedCommandsEndAlone(t *testing.T) {
	t.Parallel()
	bothWays(t, client.Config{MessageMax: 1 << 10}, func(t *testing.T, w *sharedWorld) {
		t.Helper()
		_, bystander := w.hold(ctx(t))
		c, cancel := context.WithTimeout(t.Context(), 30*time.Minute)
		atHost, result := w.hold(c)
		if deadline, _ := atHost.Deadline(); time.Until(deadline).Round(10*time.Minute) != 30*time.Minute {
			t.Errorf("the host's deadline is %v", deadline)
		}
		cancel()
		<-atHost.Done()
		if err := <-result; !client.IsUnknown(err) || !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled at the host: %v", err)
		}
		if _, err := w.submit(c, "k", 0); err == nil || client.IsUnknown(err) {
			t.Errorf("cancelled before it was sent: %v", err)
		}
		_, err := w.submit(ctx(t), "reject", 0)
		if r, ok := errors.AsType[*client.RejectedError](err); !ok || !r.Replayed || r.Reason != "LIMIT" {
			t.Errorf("rejection: %v", err)
		}
		_, err = w.submit(ctx(t), "reuse", 0)
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Unknown || e.Reason != client.ReasonKeyReused {
			t.Errorf("refusal: %v", err)
		}
		_, err = w.submit(ctx(t), "large", 0)
		if e, ok := errors.AsType[*client.Error](err); !ok || !e.Unknown || e.Code != codes.ResourceExhausted {
			t.Errorf("answer over the client's limit: %v", err)
		}
		close(w.release)
		must(t, <-bystander)
	})
}

func TestSharedStreamAtOrderlyStop(t *testing.T) {
	t.Parallel()
	w := newSharedWorld(t, setup{}, client.Config{}, "n2")
	w.await(t, forwarded)
	_, result := w.hold(ctx(t))
	stream, err := w.client("n1").SubmitStream(ctx(t))
	must(t, err)
	must(t, stream.Send(&writv1.SubmitRequest{Control: &writv1.StreamControl{Hello: true}}))
	_, err = stream.Recv()
	must(t, err)
	var stop sync.WaitGroup
	c := ctx(t)
	stop.Go(func() { w.servers["n1"].Shutdown(c) })
	if resp, err := stream.Recv(); !resp.GetNotice().GetClosing() {
		t.Errorf("told of the stop: %v, %v", resp, err)
	}
	must(t, stream.CloseSend())
	close(w.release)
	must(t, <-result)
	stop.Wait()
	must(t, c.Err())
}

func TestSharedStreamBreaks(t *testing.T) {
	t.Parallel()
	for node, way := range map[string]string{"n1": direct, "n2": forwarded} {
		c, giveUp := context.WithCancel(ctx(t))
		w := newSharedWorld(t, setup{}, client.Config{Troubled: func(*client.Error) { giveUp() }}, node)
		w.await(t, way)
		_, result := w.hold(c)
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		w.servers["n1"].Shutdown(gone)
		if err := <-result; !client.IsUnknown(err) {
			t.Errorf("through %s: %v", node, err)
		}
	}
}

func TestClientFollowsTheLeader(t *testing.T) {
	t.Parallel()
	w := newSharedWorld(t, setup{}, client.Config{}, "n2", "n1")
	w.await(t, direct)
	w.table.lead("n2", 2)
	w.await(t, direct)
	// The client goes by its own addresses, whatever the nodes advertise.
	w.table.move("n2", freeAddress(t))
	w.await(t, direct)
}

func TestWhatGetsItsOwnCall(t *testing.T) {
	t.Parallel()
	w := newSharedWorld(t, setup{}, client.Config{}, "n1")
	w.await(t, direct)
	if way, err := w.submit(ctx(t), "k", 64<<10); way != unary {
		t.Errorf("a large command: %s, %v", way, err)
	}
	if way, err := w.submit(metadata.AppendToOutgoingContext(ctx(t), "traceparent", "x"), "k", 0); way != unary {
		t.Errorf("a command with metadata: %s, %v", way, err)
	}
}

func TestStreamsAreGuarded(t *testing.T) {
	t.Parallel()
	credentials, err := auth.ParseCredentials([]byte(`{"old": "acme"}`))
	must(t, err)
	secret, err := auth.NewNodeSecret([]byte("sixteen bytes!!!"))
	must(t, err)
	w := newSharedWorld(t, setup{credentials: credentials, secret: secret}, client.Config{Token: "old"}, "n2")
	w.await(t, forwarded)

	foreign, err := nodev1.NewForwardServiceClient(w.conns["n1"]).ForwardStream(ctx(t))
	must(t, err)
	_, err = foreign.Recv()
	if _, reason, _, _ := info(err); reason != "DENIED" {
		t.Errorf("a stream without the nodes' secret: %v", err)
	}

	must(t, credentials.Use([]byte(`{"new": "acme"}`)))
	_, err = w.submit(ctx(t), "k", 0)
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Unknown || e.Reason != client.ReasonUnauthenticated {
		t.Errorf("a withdrawn token on an open stream: %v", err)
	}
}

func TestSlowReaderHoldsUpNobodyElse(t *testing.T) {
	t.Parallel()
	w := newSharedWorld(t, setup{}, client.Config{}, "n2")
	w.await(t, forwarded)
	deaf, err := w.client("n2").SubmitStream(ctx(t))
	must(t, err)
	for range 8 {
		must(t, deaf.Send(deposit("large")))
	}
	_, err = deaf.Header() // answers have begun to come
	must(t, err)
	stuck := w.caller.Stream(ctx(t), 1)
	must(t, stuck.Submit("account", "a", "k", &accountv1.Deposit{}, client.SubmitOptions{}, func(*client.Outcome, error) {
		w.held <- nil
		<-w.release
	}))
	<-w.held
	w.await(t, forwarded)
	close(w.release)
	stuck.Close()
}

// BenchmarkSubmit is a command through the Go client and the gateways, to a host that
// does nothing. "make bench STAGES=bench-compare" fails if its allocations grow.
func BenchmarkSubmit(b *testing.B) {
	for _, path := range []struct{ name, node, way string }{{"unary", "n1", unary}, {"stream", "n1", direct}, {"forwarded", "n2", forwarded}} {
		b.Run(path.name, func(b *testing.B) {
			w := newSharedWorld(b, setup{}, client.Config{Unary: path.way == unary}, path.node)
			w.await(b, path.way)
			b.ReportAllocs()
			b.SetParallelism(32)
			b.ResetTimer()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					if _, err := w.submit(b.Context(), "k", 256); err != nil {
						b.Error(err)
					}
				}
			})
		})
	}
}
