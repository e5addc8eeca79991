package httponce

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"writ/base/testutil"
)

func post(ctx context.Context, base http.RoundTripper, url string) error {
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader("{}"))
	response, err := (&http.Client{Transport: Transport{Base: base}}).Do(request)
	if err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, response.Body) // the connection is reused afterwards
	return response.Body.Close()
}

func TestARequestLeavesASilentAddress(t *testing.T) {
	var arrived, silent atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { arrived.Add(1) }))
	defer server.Close()
	testutil.ServeDNS(t, func() []string { return []string{"127.0.0.2", "127.0.0.1"} })
	// The caller's own dialer makes all connections. The first address does not answer, and net/http would wait for it.
	dialer := &net.Dialer{ControlContext: func(ctx context.Context, _, address string, _ syscall.RawConn) error {
		if strings.HasPrefix(address, "127.0.0.2:") {
			silent.Add(1)
			select {
			case <-ctx.Done():
			case <-t.Context().Done():
			}
			return context.Canceled
		}
		return nil
	}}
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	err := post(ctx, &http.Transport{DialContext: dialer.DialContext}, strings.Replace(server.URL, "127.0.0.1", "vendor.example.", 1))
	if err != nil || arrived.Load() != 1 || silent.Load() != 2 { // net/http and then the race have tried it
		t.Errorf("%d requests have arrived, after %d dials to the silent address: %v", arrived.Load(), silent.Load(), err)
	}
}

func TestOnlyAStandardDialerGetsADetour(t *testing.T) {
	own := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	for base, want := range map[http.RoundTripper]bool{
		&http.Transport{}: true, &http.Transport{DialContext: (&net.Dialer{Timeout: time.Second}).DialContext}: true,
		&http.Transport{DialContext: own}: false, &http.Transport{DialTLSContext: own}: false, &Transport{}: false,
	} {
		if usesStandardDialer(base) != want {
			t.Errorf("%+v: want %t", base, want)
		}
	}
}

// idleVendor is an HTTP/1 server to which its client has two idle connections. It breaks the connection of a request for /break.
type idleVendor struct {
	*httptest.Server
	mu    sync.Mutex
	conns []net.Conn
}

func newIdleVendor(t *testing.T) *idleVendor {
	t.Helper()
	var pair, posting sync.WaitGroup
	pair.Add(2)
	v := &idleVendor{Server: httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/pair":
			pair.Done()
			pair.Wait()
		case "/break":
			panic(http.ErrAbortHandler)
		}
	}))}
	v.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		v.mu.Lock()
		defer v.mu.Unlock()
		if state == http.StateNew {
			v.conns = append(v.conns, conn)
		}
	}
	v.Start()
	t.Cleanup(v.Close)
	for range 2 {
		posting.Go(func() {
			if err := post(t.Context(), v.Client().Transport, v.URL+"/pair"); err != nil {
				t.Error(err)
			}
		})
	}
	posting.Wait()
	return v
}

// wantNewConnection checks that the next request does not use the other idle connection.
func (v *idleVendor) wantNewConnection(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	err := post(ctx, v.Client().Transport, v.URL)
	v.mu.Lock()
	defer v.mu.Unlock()
	if err != nil || len(v.conns) != 3 {
		t.Errorf("the server has had %d connections: %v", len(v.conns), err)
	}
}

func TestABrokenConnectionClosesTheIdleOnes(t *testing.T) {
	v := newIdleVendor(t)
	if post(t.Context(), v.Client().Transport, v.URL+"/break") == nil {
		t.Fatal("the request was repeated")
	}
	v.wantNewConnection(t)
}
