package cli

import (
	"crypto/tls"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"writ/internal/tools/exitcode"
)

// A node behind a proxy that ends TLS is reached by both kinds of calls: those of
// clients and those of operators.
func TestThroughTLS(t *testing.T) {
	t.Parallel()
	// The certificate of a test server, for example.com and 127.0.0.1.
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.EnableHTTP2 = true
	server.StartTLS()
	pair := server.TLS.Certificates[0]
	ca := filepath.Join(t.TempDir(), "ca.pem")
	noError(t, os.WriteFile(ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: pair.Certificate[0]}), 0o600))
	server.Close()
	front := endTLS(t, &tls.Config{Certificates: []tls.Certificate{pair}, NextProtos: []string{"h2"}}, startNode(t, nil).Addresses().GRPC)

	call(t, "read", "--addr", front, "--ca", ca, "--kind", "account", "--id", "tls").says(t, 0, "version 0")
	call(t, "cluster", "status", "--addr", front, "--ca", ca).says(t, 0, "n1")
	call(t, "read", "--addr", front, "--tls", "--kind", "account", "--id", "tls").says(t, exitcode.NotExecuted, "not trusted")
	call(t, "cluster", "status", "--addr", front).says(t, 1, "give --tls")
	call(t, "read", "--addr", front, "--ca", os.DevNull, "--kind", "account", "--id", "tls").says(t, 2, "no certificate in PEM")
	call(t, "read", "--addr", front, "--cert-key", ca, "--kind", "account", "--id", "tls").says(t, 2, "needs --cert")
}

// endTLS is such a proxy.
func endTLS(t *testing.T, config *tls.Config, node string) (address string) {
	t.Helper()
	l, err := tls.Listen("tcp", "127.0.0.1:0", config)
	noError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = client.Close() }()
				there, err := net.Dial("tcp", node)
				if err != nil {
					return
				}
				go func() { _, _ = io.Copy(there, client); _ = there.Close() }()
				_, _ = io.Copy(client, there)
			}()
		}
	}()
	return l.Addr().String()
}
