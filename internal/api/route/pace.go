package route

import (
	"context"
	"net"
	"time"

	"writ/base/rpc"
)

const (
	// writePause is how long a congested node pauses after a small write to a gRPC connection. The messages of that time
	// share one system call, one packet and one wake-up of the receiver.
	writePause = time.Millisecond
	// frequentWrites is the longest time between two writes at which a pause is likely to gather anything.
	frequentWrites = 5 * time.Millisecond
	// largeWrite is the size of a write that is a batch already.
	largeWrite = 16 << 10
)

// Pacer makes the connections of a congested node write less often. It reports whether the node is congested. A nil
// Pacer changes nothing.
type Pacer func() bool

// Listener paces the connections that l accepts.
func (p Pacer) Listener(l net.Listener) net.Listener { return pacedListener{l, p} }

func (p Pacer) dialer(dial rpc.DialFunc) rpc.DialFunc {
	return func(ctx context.Context, address string) (net.Conn, error) { return p.wrap(dial(ctx, address)) }
}

func (p Pacer) wrap(conn net.Conn, err error) (net.Conn, error) {
	if p == nil || err != nil {
		return conn, err
	}
	return &pacedConn{Conn: conn, congested: p}, nil
}

type pacedListener struct {
	net.Listener
	pacer Pacer
}

// Accept implements net.Listener.
func (l pacedListener) Accept() (net.Conn, error) { return l.pacer.wrap(l.Listener.Accept()) }

// pacedConn relies on gRPC's single writer, which collects the messages that become ready while it is in Write.
type pacedConn struct {
	net.Conn
	congested Pacer
	wrote     time.Time // the latest write under congestion
}

// Write implements net.Conn. It pauses after writing, so the first message after a quiet time never waits.
func (c *pacedConn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err == nil && n < largeWrite && c.congested() {
		previous := c.wrote
		c.wrote = time.Now()
		if c.wrote.Sub(previous) <= frequentWrites {
			time.Sleep(writePause) //nolint:forbidigo // the pause is the purpose, and gRPC has no event for it
		}
	}
	return n, err
}
