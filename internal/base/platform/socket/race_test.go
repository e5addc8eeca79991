package socket_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"writ/internal/base/platform/socket"
	"writ/internal/base/util/pause"
	"writ/internal/base/util/wait"
)

const never = time.Hour

type numbered int

func (numbered) Close() error { return nil }

// takes returns attempts that last the given times. A negative time ends in a failure.
func takes(times ...time.Duration) func(context.Context, int) (numbered, error) {
	return func(ctx context.Context, i int) (numbered, error) {
		d := times[min(i, len(times)-1)]
		if !pause.For(ctx, d.Abs()) || d < 0 {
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

// serveNames replaces the process's name server. It answers each question with the result of the function.
func serveNames(t *testing.T, addresses func() []string) {
	t.Helper()
	resolver := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = resolver })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			defer func() { _ = far.Close() }()
			question := make([]byte, 1500)
			n, _ := far.Read(question)
			var m dnsmessage.Message
			if n < 2 || m.Unpack(question[2:n]) != nil {
				return
			}
			m.Response, m.Authoritative, m.Additionals = true, true, nil
			for _, text := range addresses() {
				header := dnsmessage.ResourceHeader{Name: m.Questions[0].Name, Class: dnsmessage.ClassINET}
				if ip := netip.MustParseAddr(text); ip.Is4() && m.Questions[0].Type == dnsmessage.TypeA {
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AResource{A: ip.As4()}})
				} else if ip.Is6() && m.Questions[0].Type == dnsmessage.TypeAAAA {
					m.Answers = append(m.Answers, dnsmessage.Resource{Header: header, Body: &dnsmessage.AAAAResource{AAAA: ip.As16()}})
				}
			}
			answer, _ := m.Pack()
			_, _ = far.Write(append([]byte{byte(len(answer) >> 8), byte(len(answer))}, answer...))
		}()
		return near, nil
	}}
}

func TestEveryAddressOfANameIsRaced(t *testing.T) {
	all := []string{"127.0.0.1", "127.0.0.2", "::1"}
	serveNames(t, func() []string { return all })
	for _, alive := range all {
		conn, err := socket.DialEach(t.Context(), "writ.example.:1", func(ctx context.Context, _, address string) (net.Conn, error) {
			if address != net.JoinHostPort(alive, "1") {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, _ := net.Pipe()
			return conn, nil
		})
		if err != nil {
			t.Fatalf("only %s is alive: %v", alive, err)
		}
		_ = conn.Close()
	}
}

func TestResolverDoesNotWaitForASlowNameServer(t *testing.T) {
	var address atomic.Value
	answers := make(chan struct{})
	serveNames(t, func() []string {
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
	wait.Until(t, "the new address", func() bool { return is("127.0.0.2") })
}
