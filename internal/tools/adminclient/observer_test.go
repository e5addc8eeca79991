package adminclient

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/rpc"
	nodev1 "writ/proto/writ/node/v1"
)

// fakeNode is a node whose answers to Status the test controls.
type fakeNode struct {
	nodev1.UnimplementedAdminServiceServer
	nodev1.UnimplementedJobServiceServer
	name    string
	version atomic.Uint64
	mute    atomic.Bool // calls hang, but the connection stays open
	broken  atomic.Bool
	forming atomic.Bool
	split   func() error
}

func (d *fakeNode) Split(context.Context, *nodev1.SplitRequest) (*nodev1.SplitResponse, error) {
	return &nodev1.SplitResponse{}, rpc.ToStatus(d.split())
}

func (d *fakeNode) Status(ctx context.Context, _ *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	switch {
	case d.mute.Load():
		<-ctx.Done()
		return nil, ctx.Err()
	case d.broken.Load():
		return nil, status.Error(codes.Unavailable, "broken")
	}
	res := &nodev1.StatusResponse{Node: d.name}
	if !d.forming.Load() {
		res.Meta = &nodev1.MetaState{Version: d.version.Load(), Shards: []*nodev1.ShardPlacement{{}}}
	}
	return res, nil
}

// fakeNodes starts the fake nodes n1 and n2, and returns them with an Observer that has both addresses.
func fakeNodes(t *testing.T) (n1, n2 *fakeNode, w *Observer) {
	t.Helper()
	n1, n2 = &fakeNode{name: "n1"}, &fakeNode{name: "n2"}
	w = NewCluster(Config{}).Observe("")
	for _, d := range []*fakeNode{n1, n2} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := grpc.NewServer()
		nodev1.RegisterAdminServiceServer(server, d)
		nodev1.RegisterJobServiceServer(server, d)
		go func() { _ = server.Serve(listener) }()
		t.Cleanup(server.Stop)
		w.cluster.Addresses = append(w.cluster.Addresses, listener.Addr().String())
		d.version.Store(5)
	}
	t.Cleanup(w.Close)
	return n1, n2, w
}

// briefly returns a context whose timeout is long enough to try every address several times.
func briefly(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
	t.Cleanup(cancel)
	return ctx
}

// An Observer keeps asking the same node for as long as that node answers and is up to date.
func TestObserver(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(n1, n2 *fakeNode, w *Observer)
		want   string
	}{
		"n1 answers":             {func(*fakeNode, *fakeNode, *Observer) {}, "n1"},
		"n1 is broken":           {func(n1, _ *fakeNode, _ *Observer) { n1.broken.Store(true) }, "n2"},
		"n1 is mute":             {func(n1, _ *fakeNode, _ *Observer) { n1.mute.Store(true) }, "n2"},
		"n1 knows nothing":       {func(n1, _ *fakeNode, _ *Observer) { n1.forming.Store(true) }, "n2"},
		"n1 is older than seen":  {func(n1, _ *fakeNode, _ *Observer) { n1.version.Store(4) }, "n2"},
		"n1 has not heard of it": {func(_, n2 *fakeNode, w *Observer) { w.version = 6; n2.version.Store(7) }, "n2"},
		"n2 is broken":           {func(_, n2 *fakeNode, _ *Observer) { n2.broken.Store(true) }, "n1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n1, n2, w := fakeNodes(t)
			if _, err := w.Connect(t.Context()); err != nil {
				t.Fatal(err)
			}
			if s, err := w.Status(t.Context()); err != nil || s.GetNode() != "n1" {
				t.Fatalf("%v, %v", s, err)
			}
			tt.change(n1, n2, w)
			for range 2 { // the observer stays with the node that it has chosen
				if s, err := w.Status(t.Context()); err != nil || s.GetNode() != tt.want {
					t.Errorf("%v, %v, want %s", s, err, tt.want)
				}
			}
			if tt.want == "n2" && w.version != n2.version.Load() {
				t.Errorf("version %d is the newest seen, not %d", w.version, n2.version.Load())
			}
		})
	}
}

// An Observer fails while no node is suitable, and recovers by itself once one is.
func TestObserverWithoutAnyNode(t *testing.T) {
	t.Parallel()
	n1, n2, w := fakeNodes(t)
	n1.forming.Store(true) // Connect must skip a node that has not joined the cluster
	if _, err := w.Connect(t.Context()); err != nil || w.version != n2.version.Load() {
		t.Fatal(err, w.version)
	}
	n1.broken.Store(true)
	n2.version.Store(4)
	if s, err := w.Status(briefly(t)); err == nil || !strings.Contains(err.Error(), "node n2 is behind") {
		t.Errorf("%v, %v", s, err)
	}
	n2.version.Store(5)
	if s, err := w.Status(t.Context()); err != nil || s.GetNode() != "n2" {
		t.Errorf("%v, %v", s, err)
	}
}

// An Observer never asks the node that is being removed whether its removal is complete.
func TestObserverOfANodeThatLeaves(t *testing.T) {
	t.Parallel()
	_, n2, w := fakeNodes(t)
	w.leaving = "n1"
	if _, err := w.Connect(t.Context()); err != nil {
		t.Fatal(err)
	}
	if s, err := w.Status(t.Context()); err != nil || s.GetNode() != "n2" {
		t.Errorf("%v, %v", s, err)
	}
	n2.broken.Store(true)
	if s, err := w.Status(briefly(t)); err == nil || !strings.Contains(err.Error(), "name another one in --addr") {
		t.Errorf("%v, %v", s, err)
	}
}
