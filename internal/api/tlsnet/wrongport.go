package tlsnet

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"sync"
)

// This file tells HTTP/1 clients that they have reached the gRPC port. They would otherwise take gRPC's first frame for
// a broken response, and so would not know whether their command was executed.

// answer is an error of the HTTP API. Its reason makes a client try its other addresses.
const answer = `{"executed": "no", "reason": "NOT_EXECUTED", ` +
	`"detail": "this is the node's gRPC port: use its HTTP port instead, which is 7401 by default"}` + "\n"

// httpMethod matches the first four bytes of an HTTP/1 request. HTTP/2 begins with "PRI ".
var httpMethod = regexp.MustCompile(`^(GET |PUT |POST|HEAD|DELE|OPTI|PATC)$`)

var errWrongPort = errors.New("an HTTP/1 request has arrived at the gRPC port")

// HTTP1Guard applies [GuardAgainstHTTP1] to each connection.
type HTTP1Guard struct{ net.Listener }

// Accept implements net.Listener.
func (l HTTP1Guard) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return GuardAgainstHTTP1(conn), nil
}

// GuardAgainstHTTP1 returns a connection that answers an HTTP/1 request itself. Its reads and writes then fail.
func GuardAgainstHTTP1(conn net.Conn) net.Conn { return &guardedConn{Conn: conn} }

// guardedConn holds back the server's first bytes until it has seen those of the client.
type guardedConn struct {
	net.Conn
	checked sync.Once
	first   []byte // read, but not yet passed on
	err     error
}

func (c *guardedConn) check() {
	c.first = make([]byte, 4)
	_, c.err = io.ReadFull(c.Conn, c.first)
	if c.err != nil || !httpMethod.Match(c.first) {
		return
	}
	c.err = errWrongPort
	// Closing a connection with unread data would reset it, and the client might lose the answer.
	const maxRequest = 1 << 20
	if req, err := http.ReadRequest(bufio.NewReader(io.MultiReader(bytes.NewReader(c.first), io.LimitReader(c.Conn, maxRequest)))); err == nil {
		_, _ = io.Copy(io.Discard, req.Body)
	}
	_, _ = fmt.Fprintf(c.Conn, "HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s",
		len(answer), answer)
}

// Read implements net.Conn.
func (c *guardedConn) Read(p []byte) (int, error) {
	c.checked.Do(c.check)
	if c.err != nil {
		return 0, c.err
	}
	if len(c.first) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

// Write implements net.Conn.
func (c *guardedConn) Write(p []byte) (int, error) {
	c.checked.Do(c.check)
	if c.err != nil {
		return 0, c.err
	}
	return c.Conn.Write(p)
}
