package socket_test

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/socket"
	"writ/base/syncutil"
	"writ/base/testutil"
)

const never = time.Hour

type numbered int

func (numbered) Close() error { return nil }

// takes returns attempts that last the given times. A negative time ends in a failure.
func takes(times ...time.Duration) func(context.Context, int) (numbered, error) {
	return func(ctx context.Context, i int) (numbered, error) {
		d := times[min(i, len(times)-1)]
		if !syncutil.Sleep(ctx, d.Abs()) || d < 0 {
			return -1, errors.New("failed")
		}
		return numbered(i), nil
	}
}

func TestRaceAndHedge(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		hedge  bool
		times  []time.Duration
		winner numbered
		after  time.Duration
	}{
		"a dead address":           {false, []time.Duration{never, s / 2}, 1, s + s/2},
		"a refusal":                {false, []time.Duration{-1, s}, 1, s + 1},
		"a slow attempt continues": {false, []time.Duration{9 * s, never, -1}, 0, 9 * s},
		"a slow handshake":         {true, []time.Duration{14 * s}, 0, 14 * s},
		"a node that returns":      {true, []time.Duration{never, never, 1}, 2, 2*s + 1},
		"a node that is gone":      {true, []time.Duration{never}, -1, socket.ConnectTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			var got numbered
			if c.hedge {
				got, _ = socket.Hedge(t.Context(), s, takes(c.times...))
			} else {
				got, _ = socket.Race(t.Context(), len(c.times), s, takes(c.times...))
			}
			if took := time.Since(began); got != c.winner || took != c.after {
				t.Errorf("%s: attempt %d wins after %v", name, got, took)
			}
		})
	}
}

func TestEveryAddressOfANameIsRaced(t *testing.T) {
	all := []string{"127.0.0.1", "127.0.0.2", "::1"}
	testutil.ServeDNS(t, func() []string { return all })
	for _, alive := range all {
		conn, err := socket.Dialer{Connect: func(ctx context.Context, _, address string) (net.Conn, error) {
			if address != net.JoinHostPort(alive, "1") {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, _ := net.Pipe()
			return conn, nil
		}}.Dial(t.Context(), "writ.example.:1")
		if err != nil {
			t.Fatalf("only %s is alive: %v", alive, err)
		}
		_ = conn.Close()
	}
}

func TestResolverDoesNotWaitForASlowNameServer(t *testing.T) {
	var address atomic.Value
	answers := make(chan struct{})
	testutil.ServeDNS(t, func() []string {
		if address.Load() == "127.0.0.2" {
			<-answers
		}
		return []string{address.Load().(string)}
	})
	var r socket.Resolver
	is := func(want string) bool {
		found, err := r.Lookup(t.Context(), "writ.example.")
		return err == nil && slices.Equal(found, []netip.Addr{netip.MustParseAddr(want)})
	}
	address.Store("127.0.0.1")
	if !is("127.0.0.1") {
		t.Fatal("the first lookup fails")
	}
	address.Store("127.0.0.2")
	if !is("127.0.0.1") {
		t.Fatal("the previous answer does not stand in")
	}
	close(answers)
	testutil.WaitUntil(t, "the new address", func() bool { return is("127.0.0.2") })
}

func TestARetryBeginsWithAnotherAddress(t *testing.T) {
	testutil.ServeDNS(t, func() []string { return []string{"127.0.0.1", "127.0.0.2"} })
	begun := map[string]bool{}
	for first := range 2 {
		_, err := socket.Dialer{First: first, Delay: never, Connect: func(_ context.Context, _, address string) (net.Conn, error) {
			begun[address] = true
			conn, _ := net.Pipe()
			return conn, nil
		}}.Dial(t.Context(), "writ.example.:1")
		if err != nil || len(begun) != first+1 {
			t.Errorf("attempt %d: %v, and these have begun: %v", first, err, begun)
		}
	}
}

// frozenFirst is a network whose first connection leads to a frozen server, and all others to a TLS server.
type frozenFirst struct {
	socket.Network
	config *tls.Config
	dials  atomic.Int32
}

func (n *frozenFirst) Dial(context.Context, string, string) (net.Conn, error) {
	near, far := net.Pipe()
	if n.dials.Add(1) > 1 {
		far = tls.Server(far, n.config)
	}
	go func() { _, _ = io.Copy(io.Discard, far) }()
	return near, nil
}

func TestTLSLeavesAFrozenServer(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	server.Close() // only its certificate is needed
	socket.Replace(&frozenFirst{config: &tls.Config{Certificates: server.TLS.Certificates, SessionTicketsDisabled: true}})
	defer socket.Replace(nil)
	synctest.Test(t, func(t *testing.T) {
		conn, err := socket.DialTLS(t.Context(), "example.com:1", server.Client().Transport.(*http.Transport).TLSClientConfig)
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
	})
}
