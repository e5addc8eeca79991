package connectors_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/testutil"
	"writ/connectors"
	"writ/test/servers"
)

func TestNginxRefusesTheSetup(t *testing.T) {
	t.Parallel()
	pem := selfSigned(t)
	addr, known := servers.Nginx(t, pem), secrets("right", pem, "expired", validFor(t, -time.Hour))
	for _, tc := range []struct{ scheme, more, outcome, reason string }{
		{"https", `, "ca": "secret:right", "client_cert": "secret:right", "client_key": "secret:right"`, "taken", ""},
		{"https", `, "ca": "secret:right", "client_cert": "secret:expired", "client_key": "secret:expired"`, "trouble", "SSL certificate error"},
		{"https", `, "ca": "secret:right"`, "trouble", "No required SSL certificate"},
		{"http", "", "trouble", "plain HTTP"},
	} {
		c := open(t, "http", fmt.Sprintf(`{"url": "%s://%s/", "unknown": "park"%s}`, tc.scheme, addr, tc.more), known)
		says(t, send(t, c, tc.outcome, lane("a", 1)...).Reason, tc.reason)
	}
}

func TestOnlyFixedPagesAreTLSMistakes(t *testing.T) {
	t.Parallel()
	call := func(addr, want string) {
		t.Helper()
		result := send(t, open(t, "http", `{"url": "http://`+addr+`/", "key_window": "1h"}`, secrets()), want, lane("a", 1)...)
		equal(t, "it is declined", result.Answer != nil, want == "refused")
	}
	const apache = "<!DOCTYPE HTML PUBLIC \"-//IETF//DTD HTML 2.0//EN\">\n<html><head>\n<title>400 Bad Request</title>\n</head><body>\n" +
		"<h1>Bad Request</h1>\n<p>Your browser sent a request that this server could not understand.<br />\n"
	for _, tc := range []struct{ want, page string }{
		{"trouble", apache + "Reason: You're speaking plain HTTP to an SSL-enabled server port.<br />\n"},
		{"trouble", "Client sent an HTTP request to an HTTPS server.\n"},
		{"refused", apache + "</p>\n</body></html>\n"},
		{"refused", "<!doctype html>\n<html lang=en>\n<title>400 Bad Request</title>\n<h1>Bad Request</h1>\n<p>The SSL certificate error</p>\n"},
		{"refused", `{"invalid_name": "<html><head><title>400 The SSL certificate error</title>"}`},
	} {
		call(serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, tc.page)
		}), tc.want)
	}
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()
	call(secure.Listener.Addr().String(), "trouble")
}

func TestCheckWarnsOfExpiry(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	addr := serve(t, http.NotFound)
	for lifetime, want := range map[time.Duration]string{15 * day: "[]", 13 * day: "expires at", -day: "expired at"} {
		pem, file := validFor(t, lifetime), filepath.Join(t.TempDir(), "pem")
		must(t, os.WriteFile(file, []byte(pem), 0o600))
		known := secrets("me", pem, "url", "http://"+addr, "db", fmt.Sprintf("postgres://%s/?sslmode=require&connect_timeout=1&sslcert=%s&sslkey=%[2]s", addr, file))
		for connector, settings := range map[string]string{
			"webhook":  `{"url": "secret:url", "client_cert": "secret:me", "client_key": "secret:me"}`,
			"postgres": `{"url": "secret:db", "statement": "select @id"}`,
		} {
			var warnings []string
			ctx := connectors.WithAdviceListener(within(t), func(text string) { warnings = append(warnings, text) })
			err := open(t, connector, settings, known).Check(ctx)
			equal(t, connector+" passes", err == nil, connector == "webhook")
			says(t, warnings, want)
		}
	}
}

func TestIdleConnectionIsClosed(t *testing.T) {
	t.Parallel()
	listener, closed := servers.Listen(t), make(chan error, 1)
	go func() {
		conn, err := listener.Accept()
		if err == nil {
			defer func() { _ = conn.Close() }()
			_, _ = conn.Read(make([]byte, 1))
			_, _ = io.WriteString(conn, "HTTP/1.1 204 OK\r\n\r\n")
			_ = conn.SetDeadline(time.Now().Add(5 * time.Second))
			answered := time.Now()
			_, err = io.Copy(io.Discard, conn)
			testutil.AtMost(t, "closing an idle connection without TLS", time.Since(answered), time.Second)
		}
		closed <- err
	}()
	send(t, open(t, "http", strings.ReplaceAll(processorSettings, "ADDR", listener.Addr().String()), secrets("http", "token")), "taken", lane("a", 1)...)
	must(t, <-closed)
}

type countingListener struct {
	net.Listener
	accepted atomic.Int32
}

func (l *countingListener) Accept() (net.Conn, error) {
	defer l.accepted.Add(1)
	return l.Listener.Accept()
}

func TestBusyRedisConnectionsAreRenewed(t *testing.T) {
	t.Parallel()
	listener := &countingListener{Listener: servers.Listen(t)}
	addr := proxy(listener, servers.Redis(t), "", always)
	c := open(t, "redis", `{"server": "`+addr+`", "stream": "s", "password": "secret:password"}`, secrets())
	began := time.Now()
	send(t, c, "taken", lane("a", 1)...)
	testutil.WaitUntil(t, "two renewals", func() bool {
		send(t, c, "replayed", lane("a", 1)...)
		return listener.accepted.Load() >= 3
	})
	if took := time.Since(began); took < 2*time.Second {
		t.Errorf("calls that never overlap have needed three connections in %v", took)
	}
}

func TestIdleTLSConnectionIsKeptLonger(t *testing.T) {
	t.Parallel()
	pem, idle, kept := selfSigned(t), atomic.Pointer[time.Time]{}, make(chan time.Duration, 1)
	pair, err := tls.X509KeyPair([]byte(pem), []byte(pem))
	must(t, err)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { idle.Store(new(time.Now())) }))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if since := idle.Load(); state == http.StateClosed && since != nil {
			kept <- time.Since(*since)
		}
	}
	server.StartTLS()
	defer server.Close()
	send(t, open(t, "http", `{"url": "`+server.URL+`/", "key_window": "1h", "ca": "secret:ca"}`, secrets("ca", pem)), "taken", lane("a", 1)...)
	if d := <-kept; d < 1500*time.Millisecond {
		t.Errorf("the connection was closed after %v", d)
	}
}
