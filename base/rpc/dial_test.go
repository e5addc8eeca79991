package rpc

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"testing"
)

func names(of map[string][]string) *NameDialer {
	return &NameDialer{lookup: func(_ context.Context, host string) ([]netip.Addr, error) {
		texts, ok := of[host]
		if !ok {
			return nil, errors.New("no such host")
		}
		var found []netip.Addr
		for _, text := range texts {
			found = append(found, netip.MustParseAddr(text))
		}
		return found, nil
	}}
}

func TestCount(t *testing.T) {
	t.Parallel()
	l := names(map[string][]string{
		"one": {"127.0.0.1"}, "both": {"::1", "127.0.0.1"}, "writ": {"127.0.0.3", "127.0.0.1", "127.0.0.2", "127.0.0.1"}, "six": {"::2", "127.0.0.1", "::3"},
	})
	for address, want := range map[string]int{"one:1": 1, "both:1": 1, "writ:1": 3, "six:1": 2, "nowhere:1": 1, "127.0.0.1:1": 1, "[::1]:1": 1, "no port": 1} {
		if got := l.Counts(t.Context(), []string{address})[0]; got != want {
			t.Errorf("%s stands for %d nodes, want %d", address, got, want)
		}
	}
}

// Each place has a node of its own, whatever the order of the answer, and another one
// while its own refuses.
func TestNth(t *testing.T) {
	t.Parallel()
	first, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = first.Close() }()
	port := first.Addr().(*net.TCPAddr).Port
	third, err := net.Listen("tcp", net.JoinHostPort("127.0.0.3", strconv.Itoa(port)))
	if err != nil {
		t.Skipf("SKIP: this system has no 127.0.0.3: %v", err)
	}
	defer func() { _ = third.Close() }()
	for _, order := range [][]string{{"127.0.0.1", "127.0.0.2", "127.0.0.3"}, {"127.0.0.3", "127.0.0.1", "127.0.0.2"}} {
		l := names(map[string][]string{"writ": order})
		for i, want := range []string{"127.0.0.1", "127.0.0.3", "127.0.0.3"} { // nobody listens at 127.0.0.2
			conn, err := l.Nth(i)(t.Context(), net.JoinHostPort("writ", strconv.Itoa(port)))
			if err != nil {
				t.Fatal(err)
			}
			if got := conn.RemoteAddr().(*net.TCPAddr).IP.String(); got != want {
				t.Errorf("place %d is at %s, want %s", i, got, want)
			}
			_ = conn.Close()
		}
	}
}
