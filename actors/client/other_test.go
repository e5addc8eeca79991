package client_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/client"
)

// web runs a server that speaks HTTP and knows nothing of Writ; over HTTP/2 it is what
// a proxy in front of nodes looks like.
func web(t *testing.T, http2 bool, status int, contentType string) (address string, asked func() int) {
	t.Helper()
	calls := make(chan struct{}, 1000)
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		calls <- struct{}{}
		w.Header().Set("Content-Type", contentType)
		w.WriteHeader(status)
		_, _ = w.Write([]byte("<html>an error page</html>"))
	}))
	s.Config.Protocols = new(http.Protocols)
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(http2)
	s.Start()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String(), func() int { return len(calls) }
}

// What no waiting fixes ends a call at once, and is called what it is.
func TestAnswersOfOthers(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		http2   bool
		status  int
		says    string
		reason  string
		unknown bool
	}{
		"too large":     {true, http.StatusRequestEntityTooLarge, "HTTP 413", client.ReasonTooLarge, false},
		"forbidden":     {true, http.StatusForbidden, "a proxy refuses the call (HTTP 403", "", false},
		"no such path":  {true, http.StatusNotFound, "not a Writ node", "", false},
		"login page":    {true, http.StatusFound, "not a Writ node", "", false},
		"a page":        {true, http.StatusOK, "it sends text/html", "", true},
		"speaks HTTP/1": {false, http.StatusOK, "does not speak gRPC", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			address, asked := web(t, test.http2, test.status, "text/html; charset=utf-8")
			_, err := submit(t, connect(t, nil, address), "k")
			e, ok := errors.AsType[*client.Error](err)
			if !ok || e.Attempts != 1 || e.Unknown != test.unknown || e.Reason != test.reason || !strings.Contains(e.Message, test.says) {
				t.Errorf("after %d calls: %#v", asked(), err)
			}
		})
	}
}

// A proxy that has lost its node, and one that answers for others, leave room for the
// nodes that are there.
func TestOthersAmongNodes(t *testing.T) {
	t.Parallel()
	node, _ := serve(t, &fakeNode{})
	for name, status := range map[string]int{"bad gateway": http.StatusBadGateway, "a page": http.StatusOK, "busy": http.StatusTooManyRequests} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			other, _ := web(t, true, status, "text/html")
			c := connect(t, nil, other, node)
			for range 4 {
				if _, err := submit(t, c, "k"); err != nil {
					t.Error(err)
				}
			}
		})
	}
}

func TestTLSOnOneSide(t *testing.T) {
	t.Parallel()
	node, _ := serve(t, &fakeNode{})
	secure := func(http2 bool) string {
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.EnableHTTP2 = http2
		s.Config.ErrorLog = log.New(io.Discard, "", 0)
		s.StartTLS()
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	for name, test := range map[string]struct{ address, says string }{
		"no TLS there":        {node, "does not speak TLS"},
		"unknown certificate": {secure(true), "not trusted"},
		"HTTP/1 over TLS":     {secure(false), "HTTP/1 over TLS"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := connect(t, func(cfg *client.Config) { cfg.TLS = &tls.Config{RootCAs: x509.NewCertPool()} }, test.address)
			_, err := submit(t, c, "k")
			e, ok := errors.AsType[*client.Error](err)
			if !ok || e.Attempts != 1 || e.Unknown || !strings.Contains(e.Message, test.says) {
				t.Errorf("%#v", err)
			}
		})
	}
}

// What cannot be encoded was not sent, and is said at once.
func TestCannotBeEncoded(t *testing.T) {
	t.Parallel()
	node := &fakeNode{}
	address, _ := serve(t, node)
	c := connect(t, nil, address)
	_, errSubmit := c.Submit(t.Context(), "account", "a", "k", &anypb.Any{TypeUrl: "type.googleapis.com/\xff"}, client.SubmitOptions{})
	_, errCancel := c.Cancel(t.Context(), "account", "a", "k", "\xff")
	_, errRead := c.Read(t.Context(), "account", "a", client.ReadOptions{Query: &anypb.Any{TypeUrl: "\xff"}})
	for _, err := range []error{errSubmit, errCancel, errRead} {
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Unknown || e.Attempts > 1 || e.Reason != client.ReasonInvalid {
			t.Errorf("%#v", err)
		}
	}
	if node.count() > 0 {
		t.Errorf("the node was called %d times", node.count())
	}
}
