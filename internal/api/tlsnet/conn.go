package tlsnet

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"time"
)

// Port identifies one of a node's listening ports. Who may connect depends on the port.
type Port int

// The ports of a node.
const (
	Raft Port = iota // nodes
	GRPC             // nodes and clients
	HTTP             // for clients; its server must use [Network.Guard]
)

const (
	// handshakeRecord is the first byte of a TLS handshake.
	handshakeRecord = 0x16
	// goAway is an HTTP/2 GOAWAY frame with the code INADEQUATE_SECURITY, which refuses a gRPC client that
	// does not use TLS. No SETTINGS frame precedes it, because the client would answer SETTINGS by sending its
	// token unencrypted.
	goAway = "\x00\x00\x17\x07\x00\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x0c" + "TLS is required"
)

var errPlain = errors.New("the caller does not speak TLS")

// Listen wraps a listener with TLS. The handshake runs during a connection's first read or write, under its
// server's deadline, so a silent caller does not block Accept.
func (n *Network) Listen(l net.Listener, port Port) net.Listener {
	if n == nil {
		return l
	}
	return listener{l, n, port}
}

type listener struct {
	net.Listener
	network *Network
	port    Port
}

func (l listener) Accept() (net.Conn, error) {
	raw, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &conn{Conn: raw, network: l.network}
	c.handshake = sync.OnceValue(func() error { return c.accept(l.port) })
	return c, nil
}

// conn is a connection with or without TLS.
type conn struct {
	net.Conn  // TCP
	network   *Network
	handshake func() error // nil for a connection that this node dialed
	closed    bool         // guarded by Network.mu

	// The handshake sets these fields.
	wire   net.Conn
	issuer string // the fingerprint of the peer's certificate authority, if the peer is a node
}

func (c *conn) accept(port Port) error {
	first := make([]byte, 1)
	if _, err := io.ReadFull(c.Conn, first); err != nil {
		return err
	}
	c.wire = &unread{c.Conn, first}
	switch {
	case first[0] == handshakeRecord:
		secure := tls.Server(c.wire, &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return c.serverConfig(port, hello.ServerName), nil
		}})
		c.wire = secure
		if err := secure.Handshake(); err != nil || c.issuer == "" {
			return err
		}
	case port == HTTP:
		return nil
	case !c.network.optional:
		if port == GRPC {
			_ = c.SetDeadline(time.Now().Add(time.Second))
			refused := GuardAgainstHTTP1(c.wire)
			_, _ = io.WriteString(refused, goAway)
			// Read the client's bytes first. Closing with unread bytes could reset the connection before the
			// client has received the frame.
			_, _ = io.CopyN(io.Discard, refused, 4<<10)
		}
		return errPlain
	}
	c.network.track(c)
	return nil
}

func (c *conn) serverConfig(port Port, called string) *tls.Config {
	certificates := c.network.current.Load()
	config := &tls.Config{
		MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{certificates.own}, NextProtos: []string{"h2"},
		SessionTicketsDisabled: true, // a resumed session would outlive its certificate
	}
	switch {
	case port == HTTP:
		config.NextProtos = nil
	case port == Raft, strings.EqualFold(called, certificates.nodeName):
		config.ClientAuth = tls.RequestClientCert
		config.VerifyConnection = func(state tls.ConnectionState) error {
			// Fail the handshake if a node presents a bad certificate, so that the node dials again instead of
			// staying connected with a client's permissions. ALPN tells nodes from clients: a gRPC client
			// always negotiates a protocol, and a node never does.
			if err := c.meet(certificates, state); port == Raft || state.NegotiatedProtocol == "" {
				return err
			}
			return nil
		}
	}
	return config
}

// meet verifies that the peer has a node's certificate, and records which certificate authority issued it.
func (c *conn) meet(certificates *certificates, state tls.ConnectionState) error {
	chain, err := certificates.verify(state.PeerCertificates)
	if err == nil {
		c.issuer = Fingerprint(chain[len(chain)-1].Raw)
	}
	return err
}

func (c *conn) ready() error {
	if c.handshake == nil {
		return nil
	}
	return c.handshake()
}

func (c *conn) Read(b []byte) (int, error) {
	if err := c.ready(); err != nil {
		return 0, err
	}
	return c.wire.Read(b)
}

func (c *conn) Write(b []byte) (int, error) {
	if err := c.ready(); err != nil {
		return 0, err
	}
	return c.wire.Write(b)
}

// Close closes the TCP connection without a TLS close_notify, which could block if the peer hangs.
func (c *conn) Close() error {
	c.network.forget(c)
	return c.Conn.Close()
}

// RemoteAddr returns an address from which [IsClient] can recover the connection. gRPC gives a handler the
// address, but not the connection.
func (c *conn) RemoteAddr() net.Addr { return remote{c.Conn.RemoteAddr(), c} }

type remote struct {
	net.Addr
	conn *conn
}

// IsClient reports whether a caller has connected over TLS without a node's certificate.
func IsClient(caller net.Addr) bool {
	r, ok := caller.(remote)
	if !ok {
		return false
	}
	_, secure := r.conn.wire.(*tls.Conn)
	return secure && r.conn.issuer == ""
}

// unread is a connection that first returns the bytes that were read ahead.
type unread struct {
	net.Conn
	ahead []byte
}

func (u *unread) Read(b []byte) (int, error) {
	if len(u.ahead) == 0 {
		return u.Conn.Read(b)
	}
	n := copy(b, u.ahead)
	u.ahead = u.ahead[n:]
	return n, nil
}
