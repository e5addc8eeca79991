package rpc

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"writ/base/system"
)

// DialCause classifies why there is no connection to a node.
type DialCause int

// The causes of an [DialError].
const (
	// NoAnswer means that the dial failed, or the connection was lost.
	NoAnswer DialCause = iota
	// ClosedEarly means that the server closed a plaintext connection without a reply, as TLS servers do.
	ClosedEarly
	// NotGRPC means that the server replied in another protocol, usually HTTP/1.
	NotGRPC
	// NotGRPCOverTLS means that the TLS server does not offer HTTP/2.
	NotGRPCOverTLS
	// TLSRequired means that a node refused a plaintext connection.
	TLSRequired
	// NotTLS means that the server answered a TLS handshake in plaintext.
	NotTLS
	// Untrusted means that the server's certificate did not verify.
	Untrusted
)

// DialError says why there is no connection to an address.
type DialError struct {
	Address string
	Cause   DialCause
	// Err is the underlying error, if there is one.
	Err error
}

func (e *DialError) Error() string {
	server := "the server at " + e.Address
	switch e.Cause {
	case NotGRPC:
		return server + " does not speak gRPC: check that this is the node's gRPC port and not its HTTP port; a proxy must speak HTTP/2 to clients"
	case NotGRPCOverTLS:
		return server + " speaks HTTP/1 over TLS, not gRPC: a proxy must offer HTTP/2 to clients"
	case TLSRequired:
		return "the node at " + e.Address + " requires TLS"
	case NotTLS:
		return server + " does not speak TLS: connect without it"
	case Untrusted:
		return "the certificate of " + e.Address + " is not trusted: " + e.Err.Error()
	case ClosedEarly:
		return "no node answers at " + e.Address + ": the connection was closed, perhaps because the server requires TLS"
	case NoAnswer:
	}
	return "no node answers at " + e.Address + ": " + DialReason(e.Err)
}

// Misconfigured reports whether a server answered, but in a way that the client cannot use. Retrying does not
// help then.
func (e *DialError) Misconfigured() bool { return e.Cause != NoAnswer && e.Cause != ClosedEarly }

// DialReason returns the text of a network error without the operation and the addresses.
func DialReason(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		err = op.Err
	}
	if call, ok := errors.AsType[*os.SyscallError](err); ok {
		err = call.Err
	}
	if errors.Is(err, io.EOF) || errors.Is(err, net.ErrClosed) {
		return "the connection was lost"
	}
	return err.Error()
}

// DialMonitor records why the connections of one gRPC channel fail. gRPC reports such failures only as text, so
// the monitor observes them earlier, while they can still be classified: in the dialer, in the TLS handshake
// and in the first bytes that the server sends.
type DialMonitor struct {
	address string

	mu      sync.Mutex
	current *monitoredConn // nil once it has failed
	failure *DialError
}

// NewDialMonitor returns a monitor for a channel to address.
func NewDialMonitor(address string) *DialMonitor { return &DialMonitor{address: address} }

// Failure returns why the latest connection failed. It is nil before the first attempt, and again as soon as
// a gRPC server has answered on a new connection.
func (m *DialMonitor) Failure() *DialError {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.failure
}

// Dialer returns a dial option that opens connections with the given function. Use it together with
// [DialMonitor.Credentials].
func (m *DialMonitor) Dialer(connect func(context.Context, string) (net.Conn, error)) grpc.DialOption {
	return grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := connect(ctx, address)
		if err != nil {
			m.fail(NoAnswer, err)
		}
		return conn, err
	})
}

// Credentials returns the dial option for TLS with config, or with what get returns for each connection. If both are nil,
// connections are plaintext.
func (m *DialMonitor) Credentials(config *tls.Config, get func() *tls.Config) grpc.DialOption {
	if get != nil {
		config = cmp.Or(get(), &tls.Config{}) // gRPC takes the server's name from it
	}
	creds := insecure.NewCredentials()
	if config != nil {
		creds = credentials.NewTLS(config)
	}
	return grpc.WithTransportCredentials(monitoredCredentials{creds, m, config == nil, get})
}

func (m *DialMonitor) fail(cause DialCause, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current, m.failure = nil, &DialError{m.address, cause, err}
}

type monitoredCredentials struct {
	credentials.TransportCredentials
	monitor   *DialMonitor
	plaintext bool
	getTLS    func() *tls.Config
}

// Clone implements credentials.TransportCredentials.
func (c monitoredCredentials) Clone() credentials.TransportCredentials {
	c.TransportCredentials = c.TransportCredentials.Clone()
	return c
}

// ClientHandshake implements credentials.TransportCredentials.
func (c monitoredCredentials) ClientHandshake(ctx context.Context, name string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	creds := c.TransportCredentials
	if c.getTLS != nil {
		creds = credentials.NewTLS(c.getTLS())
	}
	conn, info, err := creds.ClientHandshake(ctx, name, raw)
	if err != nil {
		c.monitor.fail(handshakeCause(err))
		return nil, nil, err
	}
	monitored := &monitoredConn{Conn: conn, monitor: c.monitor, plaintext: c.plaintext}
	c.monitor.mu.Lock()
	defer c.monitor.mu.Unlock()
	c.monitor.current = monitored
	return monitored, info, nil
}

func handshakeCause(err error) (DialCause, error) {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return NotTLS, err
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return Untrusted, e.Err
	}
	// noApplicationProtocol is the TLS alert of a server that does not offer HTTP/2. crypto/tls does not
	// export the type of a received alert, so it must be recognized by its text, which is the same as that of
	// an AlertError.
	const noApplicationProtocol = tls.AlertError(120)
	if op, ok := errors.AsType[*net.OpError](err); ok && strings.HasSuffix(op.Error(), noApplicationProtocol.Error()) {
		return NotGRPCOverTLS, err
	}
	return NoAnswer, err
}

// The type of an HTTP/2 frame is its fourth byte. A gRPC server starts with SETTINGS; a node that
// requires TLS answers plaintext with GOAWAY.
const (
	frameTypeEnd  = 4
	frameSettings = 0x4
	frameGoAway   = 0x7
)

type monitoredConn struct {
	net.Conn
	monitor   *DialMonitor
	plaintext bool
	head      []byte // the server's first bytes; only the reading goroutine uses them
}

func (c *monitoredConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if missing := frameTypeEnd - len(c.head); missing > 0 {
		c.head = append(c.head, b[:min(n, missing)]...)
		if len(c.head) == frameTypeEnd {
			c.greeted(c.head[frameTypeEnd-1])
		}
	}
	switch {
	case err == nil:
	case c.plaintext && len(c.head) == 0 && (errors.Is(err, io.EOF) || errors.Is(err, system.ErrConnReset)):
		c.fail(ClosedEarly, err)
	default:
		c.fail(NoAnswer, err)
	}
	return n, err
}

// Close closes the connection and records it as failed with the cause NoAnswer. It does so because gRPC
// closes a connection when its keepalive pings go unanswered.
func (c *monitoredConn) Close() error {
	c.fail(NoAnswer, net.ErrClosed)
	return c.Conn.Close()
}

func (c *monitoredConn) greeted(frame byte) {
	switch frame {
	case frameSettings:
		c.monitor.mu.Lock()
		defer c.monitor.mu.Unlock()
		if c.monitor.current == c {
			c.monitor.failure = nil
		}
	case frameGoAway:
		c.fail(TLSRequired, nil)
	default:
		c.fail(NotGRPC, nil)
	}
}

// fail records why c has failed. It does nothing if c has already failed, or if a newer connection has
// replaced it.
func (c *monitoredConn) fail(cause DialCause, err error) {
	m := c.monitor
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current == c {
		m.current, m.failure = nil, &DialError{m.address, cause, err}
	}
}
