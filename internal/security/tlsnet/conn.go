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

// Port says who calls at a port.
type Port int

// The ports of a node.
const (
	Raft Port = iota // nodes
	GRPC             // nodes and clients
	HTTP             // clients; its server needs [Network.Guard]
)

const (
	// handshakeRecord is the first byte of TLS.
	handshakeRecord = 0x16
	// goAway is a frame of HTTP/2 with the code INADEQUATE_SECURITY. No settings go before it,
	// upon which a client would send its token.
	goAway = "\x00\x00\x17\x07\x00\x00\x00\x00\x00" + "\x00\x00\x00\x00\x00\x00\x00\x0c" + "TLS is required"
)

var errPlain = errors.New("the caller does not speak TLS")

// Listen secures a port. The handshake is part of a connection's first read or write, under
// its server's deadline: a silent caller holds up nobody else.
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
	handshake func() error // nil if it was dialled
	closed    bool         // guarded by Network.mu

	// Set by the handshake.
	wire   net.Conn
	issuer string // the authority of the other end, if that is a node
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
			_, _ = io.WriteString(c.Conn, goAway)
			_, _ = io.CopyN(io.Discard, c.Conn, 4<<10) // to close with bytes unread could take the frame back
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
		SessionTicketsDisabled: true, // a session would outlive its certificate
	}
	switch {
	case port == HTTP:
		config.NextProtos = nil
	case port == Raft, strings.EqualFold(called, certificates.nodeName):
		config.ClientAuth = tls.RequestClientCert
		config.VerifyConnection = func(state tls.ConnectionState) error {
			// Clients of gRPC name their protocol, and nodes do not. A node must fail here, where
			// it dials again, and not stay connected as a client.
			if err := c.meet(certificates, state); port == Raft || state.NegotiatedProtocol == "" {
				return err
			}
			return nil
		}
	}
	return config
}

// meet notes that the other end is a node, or says why it is none.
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

// Close sends no last word, for which it would have to wait if the other end hangs.
func (c *conn) Close() error {
	c.network.forget(c)
	return c.Conn.Close()
}

// RemoteAddr leads back to the connection: it is all that gRPC tells a handler of it.
func (c *conn) RemoteAddr() net.Addr { return remote{c.Conn.RemoteAddr(), c} }

type remote struct {
	net.Addr
	conn *conn
}

// IsClient reports whether a caller has come by TLS, and without the certificate of a node.
func IsClient(caller net.Addr) bool {
	r, ok := caller.(remote)
	if !ok {
		return false
	}
	_, secure := r.conn.wire.(*tls.Conn)
	return secure && r.conn.issuer == ""
}

// unread gives back what was read ahead.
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
