package route

import (
	"bytes"
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/mesh"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

type addressBook map[string]string

func (b addressBook) Address(node string) (string, bool) { return b[node], b[node] != "" }

// echoLeader returns a command's payload. With hang it never answers.
type echoLeader struct {
	nodev1.UnimplementedNodeServiceServer
	calls atomic.Int64
	hang  chan struct{}
}

func (l *echoLeader) Forward(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	l.calls.Add(1)
	if l.hang != nil {
		close(l.hang)
		<-ctx.Done()
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Submit{Submit: &writv1.SubmitResponse{Reply: req.GetSubmit().GetCommand()}}}, ctx.Err()
}

// triangle is a caller that reaches the leader only through the node "middle".
type triangle struct {
	caller   *Pool
	middle   *grpc.Server
	stopping chan struct{}
}

func listen(t *testing.T, server *grpc.Server) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	return l.Addr().String()
}

func newTriangle(t *testing.T, leader *echoLeader, middleHasTunnels bool) *triangle {
	t.Helper()
	book, far := addressBook{}, grpc.NewServer()
	nodev1.RegisterNodeServiceServer(far, leader)
	book["leader"] = listen(t, far)
	newPool := func() *Pool {
		pool, err := NewPool(PoolConfig{Addresses: book, Limits: rpc.DefaultLimits(), Peers: func() []mesh.Peer { return []mesh.Peer{{Name: "leader", GRPC: book["leader"]}} }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = pool.Close() })
		return pool
	}
	tri := &triangle{caller: newPool(), middle: grpc.NewServer(), stopping: make(chan struct{})}
	if middleHasTunnels {
		nodev1.RegisterMeshServiceServer(tri.middle, meshService{mesh: newPool().Mesh(), stopping: tri.stopping})
	}
	book["middle"] = listen(t, tri.middle)
	tri.caller.open = func(ctx context.Context, address string) (net.Conn, error) {
		return meshTransport{tri.caller}.Tunnel(ctx, context.Background(), "middle", address)
	}
	return tri
}

func (tri *triangle) submit(ctx context.Context, payload []byte) ([]byte, error) {
	res, err := NewPeers(tri.caller).Forward(ctx, "leader", &nodev1.ForwardRequest{
		Call: &nodev1.ForwardRequest_Submit{Submit: &writv1.SubmitRequest{Command: &anypb.Any{Value: payload}}},
	})
	return res.GetSubmit().GetReply().GetValue(), err
}

func TestTunnelCarriesCalls(t *testing.T) {
	t.Parallel()
	tri := newTriangle(t, &echoLeader{}, true)
	payload := bytes.Repeat([]byte("0123456789"), 300<<10) // several flow-control windows
	if got, err := tri.submit(t.Context(), payload); err != nil || !bytes.Equal(got, payload) {
		t.Errorf("%d of %d bytes came back: %v", len(got), len(payload), err)
	}
}

func TestOutcomeStaysUnknownWhenATunnelBreaks(t *testing.T) {
	t.Parallel()
	for name, cut := range map[string]func(*triangle){
		"the intermediary dies":  func(tri *triangle) { tri.middle.Stop() },
		"the intermediary stops": func(tri *triangle) { close(tri.stopping); tri.middle.GracefulStop() },
		"the path changes": func(tri *triangle) {
			address, _ := tri.caller.addresses.Address("leader")
			meshTransport{tri.caller}.Rerouted(address, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			leader := &echoLeader{hang: make(chan struct{})}
			tri, result := newTriangle(t, leader, true), make(chan error)
			go func() {
				_, err := tri.submit(t.Context(), nil)
				result <- err
			}()
			<-leader.hang
			cut(tri)
			if err := <-result; model.ReasonOf(err) != model.OutcomeUnknown || leader.calls.Load() != 1 {
				t.Errorf("%v after %d calls", err, leader.calls.Load())
			}
		})
	}
}

func TestNothingIsSentThroughANodeWithoutTunnels(t *testing.T) {
	t.Parallel()
	leader := &echoLeader{}
	if _, err := newTriangle(t, leader, false).submit(t.Context(), nil); model.ReasonOf(err) != model.NotExecuted || leader.calls.Load() != 0 {
		t.Errorf("%v after %d calls", err, leader.calls.Load())
	}
}

func TestTunnelLeadsOnlyToNodes(t *testing.T) {
	t.Parallel()
	tri, foreign := newTriangle(t, &echoLeader{}, true), listen(t, grpc.NewServer())
	_, err := meshTransport{tri.caller}.Tunnel(t.Context(), t.Context(), "middle", foreign)
	if err == nil || !strings.Contains(err.Error(), mesh.ErrNotAPeer.Error()) {
		t.Errorf("a tunnel to a server that is no node: %v", err)
	}
}

// refusingMesh refuses every tunnel with one reason.
type refusingMesh struct {
	nodev1.UnimplementedMeshServiceServer
	reason model.Reason
}

func (m refusingMesh) Tunnel(grpc.BidiStreamingServer[nodev1.TunnelFrame, nodev1.TunnelFrame]) error {
	return rpc.ToStatus(model.Errorf(m.reason, "no tunnel"))
}

func TestRefusedTunnelIsNotThePeersAnswer(t *testing.T) {
	t.Parallel()
	for _, reason := range []model.Reason{model.Denied, model.Invalid, model.Overloaded, model.OutcomeUnknown} {
		tri, middle := newTriangle(t, &echoLeader{}, false), grpc.NewServer()
		nodev1.RegisterMeshServiceServer(middle, refusingMesh{reason: reason})
		tri.caller.addresses.(addressBook)["middle"] = listen(t, middle)
		_, command := tri.submit(t.Context(), nil)
		_, control := NewPeers(tri.caller).Report(t.Context(), "leader", &nodev1.ReportRequest{})
		if model.ReasonOf(command) != model.NotExecuted || model.ReasonOf(control) != model.NotExecuted {
			t.Errorf("after a refusal with %s, a command got %v and a control call %v", reason, command, control)
		}
	}
}
