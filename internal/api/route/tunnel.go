package route

import (
	"context"
	"fmt"
	"net"
	"slices"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/base/rpc"
	"writ/base/socket"
	"writ/internal/api/mesh"
	nodev1 "writ/proto/writ/node/v1"
)

// tunnelFrameBytes is the size of a tunnel's frames. A frame of this size fits within a node's gRPC message
// size limit, however low that limit is configured.
const tunnelFrameBytes = 32 << 10

// meshTransport implements mesh.Transport for a [Pool]: it probes, dials and tunnels to other nodes.
type meshTransport struct{ pool *Pool }

// Probe implements mesh.Transport. It skips TLS, because it only checks whether packets arrive.
func (t meshTransport) Probe(ctx context.Context, address string) error {
	conn, err := socket.Dial(t.dialing(ctx), address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// ProbeSize implements mesh.Transport. The bytes are neither a valid TLS record nor a Raft handshake, so a Raft port of
// any version closes the connection when the first packet arrives.
func (t meshTransport) ProbeSize(ctx context.Context, address string, bytes int) error {
	conn, err := socket.Dial(t.dialing(ctx), address)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	return socket.Handshake(ctx, conn, func() error {
		const tlsHandshake = 0x16
		_, _ = conn.Write(slices.Repeat([]byte{tlsHandshake}, bytes)) // any failure shows that the peer has reacted
		_, _ = conn.Read(make([]byte, 1))
		return nil
	})
}

func (t meshTransport) dialing(ctx context.Context) context.Context {
	return socket.WithResolver(socket.WithOrigin(ctx, t.pool.node), &t.pool.names)
}

// Dial implements mesh.Transport.
func (t meshTransport) Dial(ctx context.Context, address string) (net.Conn, error) {
	return t.pool.network.Dial(t.dialing(ctx), address)
}

// Tunnel implements mesh.Transport. The two hops, to the intermediary and from there to the destination, have
// separate TLS sessions. An intermediary whose version does not support tunnels refuses the stream before any
// data is sent.
func (t meshTransport) Tunnel(ctx, life context.Context, via, address string) (net.Conn, error) {
	l, err := t.pool.acquire(via, tunnels)
	if err != nil {
		return nil, err
	}
	life, end := context.WithCancel(life)
	established := context.AfterFunc(ctx, end)
	stream, err := nodev1.NewMeshServiceClient(l.conn).Tunnel(life)
	if err == nil {
		_ = stream.Send(&nodev1.TunnelFrame{Address: address}) // if this fails, Recv returns the error
		_, err = stream.Recv()
	}
	if !established() {
		err = ctx.Err()
	}
	if err != nil {
		end()
		t.pool.release(l)
		// Include only the error's text, and do not wrap the error. gRPC would return a wrapped status as the
		// result of the RPC that needs this tunnel. Its caller would then mistake the relaying node's status
		// for the answer of the node that it called.
		return nil, fmt.Errorf("tunnel through node %s: %s", via, err.Error())
	}
	near, far := net.Pipe() // the pipe gives the tunnel read and write deadlines
	context.AfterFunc(life, func() { _ = far.Close() })
	go func() { // ends when either side or the pool closes
		defer t.pool.release(l)
		defer end()
		splice(stream, far)
	}()
	return tunnelConn{near, end}, nil
}

// tunnelConn is the caller's end of a tunnel.
type tunnelConn struct {
	net.Conn
	end context.CancelFunc
}

// Close closes the tunnel, even if flow control has blocked its stream.
func (c tunnelConn) Close() error {
	c.end()
	return c.Conn.Close()
}

// Rerouted implements mesh.Transport.
func (t meshTransport) Rerouted(address string, broken bool) {
	t.pool.retire(func(l *link) bool { return l.address == address }, broken)
}

// tunnelStream is either end of the gRPC stream between the node that opened a tunnel and the node that
// relays it.
type tunnelStream interface {
	Send(*nodev1.TunnelFrame) error
	Recv() (*nodev1.TunnelFrame, error)
}

// splice copies in both directions until one side ends, and closes conn. The caller must
// then end the stream.
func splice(stream tunnelStream, conn net.Conn) {
	defer func() { _ = conn.Close() }()
	go func() {
		defer func() { _ = conn.Close() }()
		for {
			frame, err := stream.Recv()
			if err == nil {
				_, err = conn.Write(frame.GetData())
			}
			if err != nil {
				return
			}
		}
	}()
	buffer := make([]byte, tunnelFrameBytes)
	for {
		n, err := conn.Read(buffer)
		if n > 0 && stream.Send(&nodev1.TunnelFrame{Data: slices.Clone(buffer[:n])}) != nil || err != nil {
			return
		}
	}
}

// meshService relays the tunnels of other nodes.
type meshService struct {
	nodev1.UnimplementedMeshServiceServer
	mesh     *mesh.Mesh
	stopping <-chan struct{}
}

// NewMeshService returns the service through which other nodes open tunnels. The tunnels end when the given
// channel is closed.
func NewMeshService(m *mesh.Mesh, stopping <-chan struct{}) nodev1.MeshServiceServer {
	return meshService{mesh: m, stopping: stopping}
}

// Tunnel implements MeshService.
func (s meshService) Tunnel(stream grpc.BidiStreamingServer[nodev1.TunnelFrame, nodev1.TunnelFrame]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	conn, err := s.mesh.DialOnward(stream.Context(), first.GetAddress())
	if err != nil {
		// Answer NOT_EXECUTED, which can be retried, instead of DENIED. The requested address may be unknown
		// here only because its node is restarting.
		return rpc.ToStatus(model.Errorf(model.NotExecuted, "no tunnel to %q: %v", rpc.ShortText(first.GetAddress(), 64), err))
	}
	// This goroutine cannot leak, because the stream's context ends when this handler returns.
	go func() {
		select {
		case <-s.stopping:
		case <-stream.Context().Done():
		}
		_ = conn.Close()
	}()
	if err := stream.Send(&nodev1.TunnelFrame{}); err != nil {
		return err
	}
	splice(stream, conn)
	return nil
}
