package socket

import (
	"fmt"
	"net"
	"sync/atomic"
	"syscall"
	"time"
)

// LostAfter is how long sent data may stay unacknowledged before its connection counts as lost.
const LostAfter = 10 * time.Second

// Delivery is what TCP knows about the data that was written to a connection.
type Delivery struct {
	// Pending is set while some data is unacknowledged.
	Pending bool
	// Stalled is set if the peer has also ignored several retransmissions. A peer that reads slowly still answers.
	Stalled bool
	// Silence is the time since the peer's last packet. It stays short if only the other direction is lost.
	Silence time.Duration
}

// DeliveryOf returns the state of a connection. It reports false if the connection is closed, or if its state cannot be
// read: behind an unknown wrapper, or on another system than Linux.
func DeliveryOf(conn net.Conn) (Delivery, bool) {
	for {
		wrapper, ok := conn.(interface{ NetConn() net.Conn })
		if !ok {
			break
		}
		conn = wrapper.NetConn()
	}
	if raw, ok := rawOf(conn); ok {
		return delivery(raw)
	}
	return Delivery{}, false
}

func rawOf(conn net.Conn) (syscall.RawConn, bool) {
	tcp, ok := conn.(syscall.Conn)
	if !ok {
		return nil, false
	}
	raw, err := tcp.SyscallConn()
	return raw, err == nil
}

// ErrLost is the error of a connection that [CloseIfLost] has closed.
var ErrLost = fmt.Errorf("the connection is lost: the server has acknowledged nothing for %v", LostAfter)

// CloseIfLost returns a connection that calls lost and closes when sent data stays unacknowledged for [LostAfter].
// TCP alone would retransmit for a quarter of an hour. Use it only for requests that may be repeated. lost may be nil.
func CloseIfLost(conn net.Conn, lost func()) net.Conn {
	if _, ok := DeliveryOf(conn); !ok {
		return conn
	}
	return &watchedConn{Conn: conn, onLost: lost}
}

type watchedConn struct {
	net.Conn
	onLost        func()
	watched, lost atomic.Bool
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	return n, c.explain(err)
}

func (c *watchedConn) Write(b []byte) (int, error) {
	if !c.watched.Swap(true) {
		c.checkLater(0)
	}
	n, err := c.Conn.Write(b)
	return n, c.explain(err)
}

func (c *watchedConn) explain(err error) error {
	if err != nil && c.lost.Load() {
		return &net.OpError{Op: "write", Net: "tcp", Addr: c.RemoteAddr(), Err: ErrLost}
	}
	return err
}

// checkLater watches the connection until all data is acknowledged. It has been stalled at the given number of checks in a row.
func (c *watchedConn) checkLater(stalled int) {
	const checks = 10
	time.AfterFunc(LostAfter/checks, func() {
		c.watched.Store(false)
		d, _ := DeliveryOf(c.Conn)
		stalled++
		if !d.Stalled {
			stalled = 0
		}
		switch {
		case stalled == checks:
			c.lost.Store(true)
			if c.onLost != nil {
				c.onLost()
			}
			_ = c.Close()
		case d.Pending && !c.watched.Swap(true):
			c.checkLater(stalled)
		}
	})
}
