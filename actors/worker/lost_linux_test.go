package worker

import (
	"bytes"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"writ/base/syncutil"
)

// lossyVendor is an HTTP/2 server whose connections can lose all packets without a reset.
type lossyVendor struct {
	*httptest.Server
	held, release chan struct{} // a request for /long signals the first, and waits for the second
	arrived       atomic.Int32

	mu    sync.Mutex
	conns []net.Conn
}

func newLossyVendor(t *testing.T) *lossyVendor {
	t.Helper()
	v := &lossyVendor{held: make(chan struct{}, 1), release: make(chan struct{})}
	v.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/long" {
			v.held <- struct{}{}
			select {
			case <-v.release:
			case <-t.Context().Done():
			}
		}
		if _, err := io.Copy(io.Discard, r.Body); err == nil {
			v.arrived.Add(1)
		}
	}))
	v.EnableHTTP2 = true
	v.Config.ConnState = func(conn net.Conn, state http.ConnState) {
		v.mu.Lock()
		defer v.mu.Unlock()
		if state == http.StateNew {
			v.conns = append(v.conns, conn.(*tls.Conn).NetConn())
		}
	}
	v.StartTLS()
	t.Cleanup(func() {
		v.CloseClientConnections()
		v.Close()
	})
	return v
}

func (v *lossyVendor) connections() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.conns)
}

// drop makes the kernel discard, or deliver again, the packets that arrive on the first connection.
func (v *lossyVendor) drop(t *testing.T, all bool) {
	t.Helper()
	v.mu.Lock()
	defer v.mu.Unlock()
	keptBytes := uint32(1 << 20)
	if all {
		keptBytes = 0
	}
	raw, err := v.conns[0].(*net.TCPConn).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) {
			err = syscall.AttachLsf(int(fd), []syscall.SockFilter{{Code: syscall.BPF_RET, K: keptBytes}}) //nolint:staticcheck // it works
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (v *lossyVendor) post(ctx context.Context, client *http.Client, path string, body io.Reader) error {
	request, _ := http.NewRequestWithContext(ctx, http.MethodPost, v.URL+path, body)
	response, err := SendHTTP(client, request)
	if err != nil {
		return err
	}
	return response.Body.Close()
}

type wrappedTransport struct{ http.RoundTripper }

func (w wrappedTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	return w.RoundTripper.RoundTrip(r.Clone(r.Context()))
}

// The cases only wait, so they all run at once.
func TestSendHTTPLeavesALostConnection(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: waits for TCP's retransmissions")
	}
	t.Parallel()
	const calls = 20
	small := func() io.Reader { return bytes.NewReader([]byte("{}")) }
	var cases sync.WaitGroup
	for name, c := range map[string]struct {
		change  func(*http.Client)
		body    func() io.Reader
		healthy bool
	}{
		"plain":          {body: small},
		"a stream":       {body: func() io.Reader { return io.MultiReader(small()) }},
		"a full buffer":  {body: func() io.Reader { return bytes.NewReader(make([]byte, 100<<10)) }, change: dialWith(smallBuffer)},
		"own transport":  {body: small, change: func(c *http.Client) { c.Transport = wrappedTransport{c.Transport} }},
		"own connection": {body: small, change: dialWith(func(c *net.TCPConn) net.Conn { return struct{ net.Conn }{c} })},
		"a slow vendor":  {body: small, healthy: true},
	} {
		cases.Go(func() {
			t.Run(name, func(t *testing.T) {
				v := newLossyVendor(t)
				client, long := v.Client(), make(chan error, 1)
				if c.change != nil {
					c.change(client)
				}
				upload := small()
				if c.healthy { // the vendor does not read it until the end
					upload = bytes.NewReader(make([]byte, 512<<10))
				}
				go func() { long <- v.post(t.Context(), client, "/long", upload) }()
				<-v.held
				v.drop(t, !c.healthy)
				var failed atomic.Int32
				var running sync.WaitGroup
				for i := range calls {
					running.Go(func() {
						if c.healthy && i < calls-2 { // the connection stays silent
							return
						}
						ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
						defer cancel()
						if v.post(ctx, client, "/", c.body()) != nil {
							failed.Add(1)
						}
					})
					syncutil.Sleep(t.Context(), time.Second)
				}
				running.Wait()
				if n := failed.Load(); n > 15 || c.healthy && (n > 0 || v.connections() > 1) || !c.healthy && v.arrived.Load() != calls-n {
					t.Errorf("%d calls have failed and %d have arrived, on %d connections", n, v.arrived.Load(), v.connections())
				}
				v.drop(t, false)
				close(v.release)
				if err := <-long; err != nil {
					t.Errorf("the long call has not survived: %v", err)
				}
			})
		})
	}
	cases.Wait()
}

func smallBuffer(c *net.TCPConn) net.Conn {
	_ = c.SetWriteBuffer(16 << 10)
	return c
}

func dialWith(change func(*net.TCPConn) net.Conn) func(*http.Client) {
	return func(c *http.Client) {
		c.Transport.(*http.Transport).DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return change(conn.(*net.TCPConn)), nil
		}
	}
}
