package gateway

import (
	"context"
	"math"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// Local returns an in-memory client connection to the server, which needs neither an address nor a
// certificate. Its calls are authorized and limited like those from the network. The caller must close the
// connection.
func (s *Server) Local(options ...grpc.DialOption) (*grpc.ClientConn, error) {
	l := &pipes{waiting: make(chan net.Conn), closed: make(chan struct{})}
	// Start serving only when the first call is made, because gRPC does not allow registering services once
	// the server is serving. Shutdown ends the goroutine and waits for it.
	serve := sync.OnceFunc(func() { go func() { _ = s.grpc.Serve(l) }() })
	return grpc.NewClient("passthrough:///local", append(options,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)), // the server enforces the limit
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			serve()
			near, far := net.Pipe()
			select {
			case l.waiting <- far:
				return near, nil
			case <-l.closed:
				return nil, net.ErrClosed
			}
		}))...)
}

// pipes is an in-memory net.Listener.
type pipes struct {
	waiting chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

func (l *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-l.waiting:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipes) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (*pipes) Addr() net.Addr { return &net.UnixAddr{Net: "pipe", Name: "local"} }
