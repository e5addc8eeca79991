// Package socket opens the TCP connections and listeners of nodes, clients and HTTP sinks. It
// exists so that a test can replace the operating system's network with one in memory, which lets
// a whole cluster run under virtual time.
package socket

import (
	"context"
	"net"
	"sync/atomic"
)

// Network is a replacement for the operating system's network.
type Network interface {
	Listen(address string) (net.Listener, error)
	// Dial connects to an address. origin is the name of the calling node, or "" for any other caller.
	Dial(ctx context.Context, origin, address string) (net.Conn, error)
}

var replacement atomic.Pointer[Network] //nolint:gochecknoglobals // a process has one network

// Replace makes the whole process use another network. Only tests call it, before they open a socket.
func Replace(n Network) { replacement.Store(&n) }

// Replacement returns the network that was passed to Replace, or nil.
func Replacement() Network {
	if n := replacement.Load(); n != nil {
		return *n
	}
	return nil
}

type originKey struct{}

// WithOrigin records in the context which node is dialing, so that a test's [Network] can cut the links
// between nodes.
func WithOrigin(ctx context.Context, node string) context.Context {
	return context.WithValue(ctx, originKey{}, node)
}

// Listen listens on a TCP address.
func Listen(address string) (net.Listener, error) {
	if n := Replacement(); n != nil {
		return n.Listen(address)
	}
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	return listener{l}, nil
}

type listener struct{ net.Listener }

func (l listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return direct(conn), err
}
