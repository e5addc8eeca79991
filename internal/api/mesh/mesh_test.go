package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

// network is what n1 sees of its peers. A path is "address", or "via>address".
type network struct {
	*Mesh

	mu       sync.Mutex
	broken   map[string]bool
	rerouted []string
}

// conn is a connection by a path.
type conn struct {
	net.Conn
	path string
	life context.Context //nolint:containedctx // what the test looks at
}

func (conn) Close() error { return nil }

func (n *network) connect(ctx, life context.Context, path string) (net.Conn, error) {
	n.mu.Lock()
	broken := n.broken[path]
	n.mu.Unlock()
	if broken {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return conn{path: path, life: life}, nil
}

type transport struct{ *network }

func (t transport) Probe(ctx context.Context, address string) error {
	_, err := t.Dial(ctx, address)
	return err
}

func (t transport) ProbeSize(ctx context.Context, address string, bytes int) error {
	if bytes > 1400 {
		if err := t.Probe(ctx, "large "+address); err != nil {
			return err
		}
	}
	return t.Probe(ctx, "any size "+address)
}

func (t transport) Dial(ctx context.Context, address string) (net.Conn, error) {
	return t.connect(ctx, context.Background(), address)
}

func (t transport) Tunnel(ctx, life context.Context, via, address string) (net.Conn, error) {
	return t.connect(ctx, life, via+">"+address)
}

func (t transport) Rerouted(address string, broken bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rerouted = append(t.rerouted, fmt.Sprint(address, " ", broken))
}

func start(t *testing.T, names ...string) *network {
	t.Helper()
	var peers []Peer
	for _, name := range names {
		peers = append(peers, Peer{name, name + ":grpc", name + ":raft"})
	}
	n := &network{}
	n.Mesh = New(func() []Peer { return peers }, transport{n}, slog.New(slog.DiscardHandler))
	go n.Run(t.Context())
	return n
}

// hold breaks exactly these paths for a time.
func (n *network) hold(d time.Duration, paths ...string) {
	n.mu.Lock()
	n.broken = map[string]bool{}
	for _, path := range paths {
		n.broken[path] = true
	}
	n.mu.Unlock()
	<-time.After(d)
	synctest.Wait()
}

func (n *network) wantPath(t *testing.T, want string) conn {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	c, err := n.Dial(ctx, want[strings.Index(want, ">")+1:])
	got, _ := c.(conn)
	if err != nil || got.path != want {
		t.Fatalf("the path is %q (%v), want %q", got.path, err, want)
	}
	return got
}

func (n *network) wantRerouted(t *testing.T, want ...string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Equal(n.rerouted, want) {
		t.Errorf("rerouted %q, want %q", n.rerouted, want)
	}
	n.rerouted = nil
}

func TestBrokenLinkIsTunneledUntilItIsStable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "n2", "n3")
		n.hold(5*time.Second, "n2:grpc", "n2:raft")
		calls, raft := n.wantPath(t, "n3>n2:grpc"), n.wantPath(t, "n3>n2:raft")
		n.wantPath(t, "n3:grpc")
		n.wantRerouted(t, "n2:grpc true")
		if broken := n.Broken(); len(broken) != 2 || broken[0].GetTo() != "n2" || broken[0].GetVia() != "n3" {
			t.Errorf("broken links: %v", broken)
		}

		for range 5 { // a link that works now and then
			n.hold(probeInterval)
			n.hold(3*time.Second, "n2:grpc", "n2:raft")
		}
		n.wantRerouted(t)

		n.hold(6 * time.Second)
		n.wantPath(t, "n2:grpc")
		n.wantRerouted(t, "n2:grpc false")
		if calls.life.Err() != nil || raft.life.Err() == nil || len(n.Broken()) != 0 {
			t.Errorf("calls end with %v, Raft with %v; broken links: %v", calls.life.Err(), raft.life.Err(), n.Broken())
		}
	})
}

func TestIntermediaryIsFoundAndReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "n2", "n3", "n4", "n5", "n6")
		n.hold(15*time.Second, "n2:grpc", "n3>n2:grpc", "n4>n2:grpc", "n6>n2:grpc")
		n.wantPath(t, "n5>n2:grpc")
		n.wantPath(t, "n2:raft")
		n.hold(20*time.Second, "n2:grpc", "n3>n2:grpc", "n5>n2:grpc", "n6>n2:grpc")
		n.wantPath(t, "n4>n2:grpc")
		n.wantRerouted(t, "n2:grpc true", "n2:grpc true")
	})
}

func TestUnreachableNodeIsReportedLate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "n2", "n3")
		n.hold(5*time.Second, "n2:grpc", "n3>n2:grpc")
		if !n.Unreachable("n2", nodev1.Link_GRPC) || n.Unreachable("n2", nodev1.Link_RAFT) || len(n.Broken()) != 0 {
			t.Errorf("links: %v", n.Links())
		}
		n.hold(OutageAfter, "n2:grpc", "n3>n2:grpc")
		if broken := n.Broken(); len(broken) != 1 || broken[0].GetState() != nodev1.Link_UNREACHABLE {
			t.Errorf("broken links: %v", broken)
		}
		n.wantRerouted(t)
	})
}

func TestOnwardConnectionsAreDirectAndOnlyToPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := start(t, "n2", "n3")
		n.hold(5*time.Second, "n2:grpc")
		if _, err := n.DialOnward(t.Context(), "n2:grpc"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a tunnel went on through another one: %v", err)
		}
		for _, address := range []string{"", "n2:http", "n9:grpc"} {
			if _, err := n.DialOnward(t.Context(), address); !errors.Is(err, ErrNotAPeer) {
				t.Errorf("%q: %v", address, err)
			}
		}
	})
}
