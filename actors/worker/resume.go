package worker

import (
	"errors"
	"net"
	"os"
	"time"
)

// catchUpTime is how long a read or a write may take after its deadline has passed.
const catchUpTime = time.Second

// resumingConn tries a read or a write once more after its deadline. A deadline that has passed during a pause of this
// process says nothing about the node, and closing the connection would repeat all running calls.
type resumingConn struct{ net.Conn }

func (c resumingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	_ = c.SetReadDeadline(time.Now().Add(catchUpTime))
	return c.Conn.Read(p)
}

func (c resumingConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	_ = c.SetWriteDeadline(time.Now().Add(catchUpTime))
	rest, err := c.Conn.Write(p[n:])
	return n + rest, err
}
