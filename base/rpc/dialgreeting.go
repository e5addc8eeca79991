package rpc

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/socket"
	"writ/base/syncutil"
)

// greetingConn is a connection whose server has yet to answer. While the server is silent, it opens further connections
// and repeats on them what was written. The first on which a byte arrives takes its place. That repeats no request,
// because gRPC sends none before the server's greeting.
type greetingConn struct {
	net.Conn // the first connection
	chosen   atomic.Pointer[answer]
	choose   func() error // returns when chosen is set, or all connections have failed
	abandon  func()

	mu      syncutil.LongMutex
	written []byte
	others  []net.Conn
}

// answer is a connection with the first byte from its server.
type answer struct {
	net.Conn
	unread []byte
}

func newGreetingConn(ctx context.Context, first net.Conn, wait time.Duration, open func(context.Context, int) (net.Conn, error), closed func()) net.Conn {
	// gRPC ends the dial's context when the connection is ready or has failed, and closes it in the second case.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	c := &greetingConn{Conn: first, abandon: func() { cancel(); closed() }}
	c.choose = sync.OnceValue(func() error {
		a, err := socket.Hedge(ctx, wait, func(ctx context.Context, i int) (*answer, error) {
			if i == 0 {
				return firstByte(ctx, first)
			}
			conn, err := open(ctx, i)
			if err == nil {
				c.repeatOn(conn)
				var a *answer
				if a, err = firstByte(ctx, conn); err == nil {
					return a, nil
				}
				_ = conn.Close()
			}
			<-ctx.Done() // only the first connection's failure counts
			return nil, err
		})
		if err == nil {
			c.chosen.Store(a)
			context.AfterFunc(ctx, func() { _ = a.Close() })
		}
		return err
	})
	return c
}

func firstByte(ctx context.Context, conn net.Conn) (*answer, error) {
	a := &answer{conn, make([]byte, 1)}
	var err error
	// Leave the connection open after a failed read, so that the caller learns of that failure before any other.
	ended := socket.Handshake(ctx, conn, func() error {
		_, err = conn.Read(a.unread)
		return nil
	})
	return a, cmp.Or(ended, err)
}

func (c *greetingConn) repeatOn(conn net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, _ = conn.Write(c.written) // if this fails, the read fails too
	c.others = append(c.others, conn)
}

func (c *greetingConn) current() net.Conn {
	if a := c.chosen.Load(); a != nil {
		return a.Conn
	}
	return c.Conn
}

func (c *greetingConn) Read(b []byte) (int, error) {
	if err := c.choose(); err != nil {
		return 0, err
	}
	a := c.chosen.Load()
	if len(a.unread) > 0 {
		n := copy(b, a.unread)
		a.unread = a.unread[n:]
		return n, nil
	}
	return a.Read(b)
}

func (c *greetingConn) Write(b []byte) (int, error) {
	if a := c.chosen.Load(); a != nil {
		return a.Write(b)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.written = slices.Concat(c.written, b)
	for _, other := range c.others {
		_, _ = other.Write(b) // if this fails, the read fails too
	}
	n, err := c.Conn.Write(b)
	if err != nil && len(c.others) > 0 { // it may have lost the race
		return len(b), nil
	}
	return n, err
}

func (c *greetingConn) Close() error {
	defer c.abandon()
	return c.current().Close()
}

func (c *greetingConn) LocalAddr() net.Addr                { return c.current().LocalAddr() }
func (c *greetingConn) RemoteAddr() net.Addr               { return c.current().RemoteAddr() }
func (c *greetingConn) SetDeadline(t time.Time) error      { return c.current().SetDeadline(t) }
func (c *greetingConn) SetReadDeadline(t time.Time) error  { return c.current().SetReadDeadline(t) }
func (c *greetingConn) SetWriteDeadline(t time.Time) error { return c.current().SetWriteDeadline(t) }
