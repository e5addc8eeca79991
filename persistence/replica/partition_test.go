package replica

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/model"
	"writ/base/socket"
	"writ/test/helpers/virtual"
)

// ice is a network on which nodes can be frozen: their connections stay open and
// carry nothing, as if the node were stopped or cut off.
type ice struct {
	mu     sync.Mutex
	frozen map[string]chan struct{} // closed at the thaw
}

func newIce() *ice { return &ice{frozen: map[string]chan struct{}{}} }

func (i *ice) freeze(node string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.frozen[node] = make(chan struct{})
}

func (i *ice) thaw(node string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	close(i.frozen[node])
	delete(i.frozen, node)
}

func (i *ice) of(node string) chan struct{} {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.frozen[node]
}

// change puts a node's connections on the ice, both ways.
func (i *ice) change(c *Config) {
	node := c.Node
	c.Listener = &icyListener{Listener: c.Listener, ice: i, node: node}
	c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
		conn, err := socket.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return &icyConn{Conn: conn, ice: i, node: node, closed: make(chan struct{})}, nil
	}
}

type icyListener struct {
	net.Listener
	ice  *ice
	node string
}

func (l *icyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &icyConn{Conn: conn, ice: l.ice, node: l.node, closed: make(chan struct{})}, nil
}

type icyConn struct {
	net.Conn
	ice    *ice
	node   string
	once   sync.Once
	closed chan struct{}
}

func (c *icyConn) wait() {
	for f := c.ice.of(c.node); f != nil; f = c.ice.of(c.node) {
		select {
		case <-f:
		case <-c.closed:
			return
		}
	}
}

func (c *icyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.wait()
	return n, err
}

func (c *icyConn) Write(b []byte) (int, error) {
	c.wait()
	return c.Conn.Write(b)
}

func (c *icyConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

func TestSilentLeaderIsReplacedAndCannotAnswer(t *testing.T) {
	virtual.Test(t, testSilentLeaderIsReplacedAndCannotAnswer)
}

func testSilentLeaderIsReplacedAndCannotAnswer(t *testing.T) {
	i := newIce()
	c := newCluster(t, 3, func(config *Config) {
		config.Timing = DefaultTiming()
		i.change(config)
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	const version, value = 1, "y"
	node, old := c.leadership(0, 0)
	i.freeze(node)
	began := time.Now()
	// A read that waits on the old leader must not be answered from its state.
	read := make(chan error, 1)
	old.Barrier(func(err error) { read <- err })
	c.leadership(0, old.Term()+1)
	took := time.Since(began)
	t.Logf("takeover in %v", took)
	c.write(0, "e", version, value)
	if err := <-read; model.ReasonOf(err) != model.OutcomeUnknown && model.ReasonOf(err) != model.NotExecuted {
		t.Errorf("a barrier on the old leader: %v", err)
	}
	i.thaw(node)
	c.wantEverywhere(0, "e", value)
	c.wantEqualHashes(0, "thawed "+value+" ")
	if took > 3*time.Second {
		t.Fatalf("takeover took %v, want at most 3 s", took)
	}
}

// A follower that is cut off and comes back must not unseat the leader.
func TestReturningFollowerDoesNotDisturb(t *testing.T) {
	virtual.Test(t, testReturningFollowerDoesNotDisturb)
}

func testReturningFollowerDoesNotDisturb(t *testing.T) {
	i := newIce()
	c := newCluster(t, 3, func(config *Config) {
		config.Timing = DefaultTiming()
		i.change(config)
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	const version, value = 1, "y"
	node, l := c.leadership(0, 0)
	follower := "a"
	if node == "a" {
		follower = "b"
	}
	i.freeze(follower)
	r := c.host(follower).Replica(0)
	eventually(t, "the follower to miss its leader", func() bool { return r.Status().Leader == "" })
	c.write(0, "e", version, value)
	early := l.Context().Err() != nil // it rests on one follower meanwhile, and on no break of the process
	i.thaw(follower)
	c.wantEverywhere(0, "e", value)
	eventually(t, "the follower to find its leader", func() bool { return r.Status().Leader == node || l.Context().Err() != nil })
	if l.Context().Err() != nil {
		t.Fatalf("leadership was lost: %v; before the return: %v", context.Cause(l.Context()), early)
	}
}

// A connection on which nothing arrives any more is replaced, though writing to it works.
func TestDeadConnectionIsReplaced(t *testing.T) { virtual.Test(t, testDeadConnectionIsReplaced) }

func testDeadConnectionIsReplaced(t *testing.T) {
	var route atomic.Int64 // connections of an earlier one are dead
	c := newCluster(t, 2, func(config *Config) {
		config.Timing.RPC = 2 * config.Timing.ElectionTimeout
		config.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := socket.Dial(ctx, addr)
			own := route.Load()
			return mortalConn{conn, func() bool { return route.Load() != own }}, err
		}
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	route.Add(1)
	c.write(0, "e", 1, "y")
}

type mortalConn struct {
	net.Conn
	dead func() bool
}

func (c mortalConn) Write(b []byte) (int, error) {
	if c.dead() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c mortalConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.dead() {
			return n, err
		}
	}
}

// Nodes come and go: nothing is kept for those that have gone.
func TestLinksToADepartedNodeEnd(t *testing.T) { virtual.Test(t, testLinksToADepartedNodeEnd) }

func testLinksToADepartedNodeEnd(t *testing.T) {
	c := startCluster(t, 2, nil)
	c.write(0, "e", 0, "x")
	c.onLeader("removal", func(r *Replica) error { return r.Remove(t.Context(), c.server("b", 1)) })
	c.sever("b")
	eventually(t, "the end of the links", func() bool { return !c.host("a").transport.Connected("b") })
	c.write(0, "e", 1, "y")
}
