package tlsnet_test

import (
	"cmp"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"writ/internal/api/tlsnet"
	"writ/test/helpers/certs"
)

const name = "node.shop.test"

func use(t *testing.T, n *tlsnet.Network, own certs.Pair, authorities string) *tlsnet.Network {
	t.Helper()
	if err := n.Use([]byte(own.Cert), []byte(own.Key), []byte(authorities)); err != nil {
		t.Fatal(err)
	}
	return n
}

func listen(t *testing.T, n *tlsnet.Network) string {
	t.Helper()
	return listenOn(t, n, tlsnet.Raft)
}

// listenOn serves a port that echoes "!", and hangs up on all else.
func listenOn(t *testing.T, n *tlsnet.Network, port tlsnet.Port) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l = n.Listen(l, port)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				b := make([]byte, 1)
				for _, err := conn.Read(b); err == nil && b[0] == '!'; _, err = conn.Read(b) {
					_, _ = conn.Write(b)
				}
				_ = conn.Close()
			}()
		}
	}()
	return l.Addr().String()
}

func echo(conn net.Conn, err error) error {
	if err != nil {
		return err
	}
	_, err = io.WriteString(conn, "!")
	_, unanswered := conn.Read(make([]byte, 1))
	return cmp.Or(err, unanswered)
}

func TestWhoReachesWhom(t *testing.T) {
	t.Parallel()
	ca, other := certs.NewAuthority(), certs.NewAuthority()
	networks := map[string]*tlsnet.Network{
		"off":      nil,
		"optional": use(t, tlsnet.New(name, true), ca.Issue(name, time.Hour), ca.Cert),
		"required": use(t, tlsnet.New(name, false), ca.Issue(name, time.Hour), ca.Cert),
		"foreign":  use(t, tlsnet.New(name, true), other.Issue(name, time.Hour), ca.Cert+other.Cert),
	}
	apart := map[string]bool{"off required": true, "foreign required": true, "foreign optional": true}
	for to, server := range networks {
		address := listen(t, server)
		for from, caller := range networks {
			if err := echo(caller.Dial(t.Context(), address)); (err != nil) != apart[min(from, to)+" "+max(from, to)] {
				t.Errorf("%s to %s: %v", from, to, err)
			}
		}
	}
	if optional, required := networks["optional"].Plain(), networks["required"].Plain(); optional == 0 || required != 0 {
		t.Errorf("plain connections: %d where optional, %d where required", optional, required)
	}
}

func TestOnlyTheNameMakesANode(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority()
	address := listen(t, use(t, tlsnet.New(name, false), ca.Issue(name, time.Hour), ca.Cert))
	for who, shown := range map[string]certs.Pair{
		"node": ca.Issue(name, time.Hour), "client": ca.Issue("shop", time.Hour), "wildcard": ca.Issue("*.shop.test", time.Hour),
		"expired": ca.Issue(name, -time.Minute), "nothing": {},
	} {
		config := certs.Trusting(ca)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &shown.TLS, nil }
		if err := echo(tls.Dial("tcp", address, config)); (err == nil) != (who == "node") {
			t.Errorf("%s: %v", who, err)
		}
	}
}

func TestPlainClientAtTheGRPCPortIsToldInItsProtocol(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority()
	address := listenOn(t, use(t, tlsnet.New(name, false), ca.Issue(name, time.Hour), ca.Cert), tlsnet.GRPC)
	for request, want := range map[string]string{
		"GET /readyz HTTP/1.1\r\nHost: n1\r\n\r\n": "this is the node's gRPC port",
		"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n":         "TLS is required",
	} {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		_, writeErr := io.WriteString(conn, request)
		answer, readErr := io.ReadAll(conn)
		if err := cmp.Or(writeErr, readErr, conn.Close()); err != nil || !strings.Contains(string(answer), want) {
			t.Errorf("%q gets %q and %v, want %q", request, answer, err, want)
		}
	}
}

func FuzzUse(f *testing.F) {
	ca := certs.NewAuthority()
	own := ca.Issue(name, time.Hour)
	f.Add(own.Cert, ca.Cert+ca.Cert[:90])
	f.Fuzz(func(t *testing.T, certificate, authorities string) {
		n := use(t, tlsnet.New(name, false), ca.Issue(name, time.Hour), ca.Cert)
		before := n.Summary().Certificate
		if err := n.Use([]byte(certificate), []byte(own.Key), []byte(authorities)); (err != nil) != (n.Summary().Certificate == before) {
			t.Errorf("%v, but the certificate in use says otherwise", err)
		}
	})
}

// A full or stopping node also closes connections. The error must not advise weaker security then.
func TestClosedConnectionIsNotCalledPlain(t *testing.T) {
	t.Parallel()
	ca := certs.NewAuthority()
	_, err := use(t, tlsnet.New(name, false), ca.Issue(name, time.Hour), ca.Cert).Dial(t.Context(), listen(t, nil))
	if err == nil || strings.Contains(err.Error(), "--tls-optional") || !strings.Contains(err.Error(), "closed the connection") {
		t.Errorf("got %v", err)
	}
}
