package tlsnet

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"writ/base/socket"
	"writ/base/system"
)

// Network opens and accepts the connections of one node. It is safe for concurrent use. A nil Network listens
// and dials without TLS.
type Network struct {
	nodeName string
	optional bool
	current  atomic.Pointer[certificates]

	mu   sync.Mutex
	open map[*conn]bool // every open connection that either has no TLS or is with another node
}

// New returns a network. Call [Network.Use] before any other method.
func New(nodeName string, optional bool) *Network {
	return &Network{nodeName: nodeName, optional: optional, open: map[*conn]bool{}}
}

// Use sets the PEM certificate, key and authorities for all new connections. After an error the previous ones
// stay in use.
func (n *Network) Use(certificate, key, authorities []byte) error {
	c, err := parse(n.nodeName, certificate, key, authorities)
	if err == nil {
		n.current.Store(c)
	}
	return err
}

// Summary describes the certificates in use.
func (n *Network) Summary() Summary { return n.current.Load().Summary }

// Dial connects to a node.
func (n *Network) Dial(ctx context.Context, address string) (net.Conn, error) {
	raw, err := socket.Dial(ctx, address)
	if err != nil || n == nil {
		return raw, err
	}
	certificates, c := n.current.Load(), &conn{Conn: raw, network: n}
	secure := tls.Client(raw, &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: n.nodeName, RootCAs: certificates.roots, Certificates: []tls.Certificate{certificates.own},
		VerifyConnection: func(state tls.ConnectionState) error { return c.meet(certificates, state) },
	})
	c.wire = secure
	if err = secure.HandshakeContext(ctx); err != nil {
		_ = raw.Close()
		if !speaksPlain(err) {
			return nil, err
		}
		if _, answered := errors.AsType[tls.RecordHeaderError](err); !n.optional && !answered {
			return nil, fmt.Errorf("it closed the connection during the TLS handshake; it may be stopping, overloaded or without a certificate, see its log: %w", err)
		}
		if !n.optional {
			return nil, errors.New("it does not answer with TLS: until all nodes have certificates, start them with --tls-optional and --insecure")
		}
		if raw, err = socket.Dial(ctx, address); err != nil {
			return nil, err
		}
		c = &conn{Conn: raw, wire: raw, network: n}
	}
	n.track(c)
	return c, nil
}

// speaksPlain reports whether a handshake error could mean that the peer does not use TLS. A closed
// connection counts, although it can have other causes. A refused certificate never counts, because it is no
// reason to fall back to plain text.
func speaksPlain(err error) bool {
	_, other := errors.AsType[tls.RecordHeaderError](err)
	return other || errors.Is(err, io.EOF) || errors.Is(err, system.ErrConnReset)
}

func (n *Network) track(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !c.closed {
		n.open[c] = true
	}
}

func (n *Network) forget(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c.closed = true
	delete(n.open, c)
}

func (n *Network) connections() []*conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Collect(maps.Keys(n.open))
}

// Plain returns the number of open connections that are in use without TLS.
func (n *Network) Plain() int {
	return len(slices.DeleteFunc(n.connections(), func(c *conn) bool { return c.issuer != "" }))
}

// Distrusted returns the connections to nodes whose certificate authority is no longer trusted, so that the
// caller can close them. It ignores whether a certificate has expired, because closing connections for that
// reason would stop a cluster that still works.
func (n *Network) Distrusted() (all []io.Closer) {
	certificates := n.current.Load()
	for _, c := range n.connections() {
		if c.issuer != "" && !slices.Contains(certificates.Authorities, c.issuer) {
			all = append(all, c)
		}
	}
	return all
}
