package replica

import (
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

// throttle lets a node's incoming connections carry so many bytes, all together,
// and then nothing until it is opened: a link on which a node falls behind. Small
// pieces are free, so that heartbeats pass.
type throttle struct {
	mu   sync.Mutex
	left int
	shut chan struct{} // closed when the bytes are used up
	open chan struct{} // closed by release
}

const (
	freePiece       = 1 << 10
	messageAndAHalf = 3 << 19
)

func newThrottle(bytes int) *throttle {
	return &throttle{left: bytes, shut: make(chan struct{}), open: make(chan struct{})}
}

func (h *throttle) release() { close(h.open) }

// pass takes bytes that have come, and waits if there are too many.
func (h *throttle) pass(n int, closed chan struct{}) {
	h.mu.Lock()
	over := h.left <= 0
	h.left -= n
	if h.left <= 0 && !over {
		close(h.shut)
	}
	over = h.left <= 0
	h.mu.Unlock()
	if over {
		select {
		case <-h.open:
		case <-closed:
		}
	}
}

type throttledListener struct {
	net.Listener
	throttle *throttle
}

func (l throttledListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &throttledConn{Conn: conn, throttle: l.throttle, closed: make(chan struct{})}, nil
}

type throttledConn struct {
	net.Conn
	throttle *throttle
	once     sync.Once
	closed   chan struct{}
}

func (c *throttledConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 4<<10)])
	if n > freePiece {
		c.throttle.pass(n, c.closed)
	}
	return n, err
}

func (c *throttledConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// A voter that comes back far behind is not ready before it has what its leader had
// committed: its own commit index, which ends where its log ends, says nothing of
// that.
func TestVoterFarBehindIsNotReady(t *testing.T) { virtual.Test(t, testVoterFarBehindIsNotReady) }

func testVoterFarBehindIsNotReady(t *testing.T) {
	var slow *throttle
	c := newCluster(t, 3, func(config *Config) {
		config.Timing.RPC = timeout // a slow link costs no connection
		if slow != nil && config.Node == "c" {
			config.Listener = throttledListener{config.Listener, slow}
		}
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	old := c.host("c").Replica(0)
	eventually(t, "c to be ready", func() bool { ok, _ := old.Ready(); return ok })
	noError(t, c.stop("c"))
	before := old.applied.Load() // the next replica may apply entries as soon as it is open
	value := noise(24 << 10)
	for i := range 120 {
		c.write(0, fmt.Sprintf("late%d", i), 0, value)
	}
	node, _ := c.leadership(0, 0)
	committed := c.host(node).Replica(0).Status().CommitIndex

	slow = newThrottle(messageAndAHalf)
	c.start("c")
	r := c.open("c", shardConfig(0, 1, c.servers(1)))
	eventually(t, "the link to be used up", func() bool {
		select {
		case <-slow.shut:
			return true
		default:
			return false
		}
	})
	// It has got some, has applied what it may, and hears its leader.
	var status Status
	eventually(t, "what has come to be applied", func() bool {
		status = r.Status()
		return status.Leader != "" && status.AppliedIndex > before && status.CommitIndex == status.AppliedIndex
	})
	if status.AppliedIndex >= committed {
		t.Fatalf("it is not behind: %d of %d", status.AppliedIndex, committed)
	}
	eventually(t, "the reason", func() bool { // it may not hear its leader at times
		ok, reason := r.Ready()
		if ok {
			t.Errorf("with %d of %d entries it is ready", status.AppliedIndex, committed)
		}
		return ok || strings.Contains(reason, "catching up: applied")
	})
	slow.release()
	eventually(t, "c to be ready", func() bool { ok, _ := r.Ready(); return ok })
	if got := r.Status().AppliedIndex; got < committed {
		t.Errorf("ready with %d of %d entries", got, committed)
	}
}

// While nobody leads nobody is ready; whoever leads then makes all of them so, in a
// group in which nothing else happens.
func TestReadyAfterARestartOfAll(t *testing.T) { virtual.Test(t, testReadyAfterARestartOfAll) }

func testReadyAfterARestartOfAll(t *testing.T) {
	c := newCluster(t, 3, nil)
	metas := startMeta(t, c)
	put(t, metas, "n", "x")
	c.openAll(0)
	c.write(0, "e", 0, "x")
	for _, name := range c.nodes {
		noError(t, c.stop(name))
	}
	meta, err := c.start("c").OpenMeta(MetaConfig{Generation: 1})
	noError(t, err)
	alone := c.open("c", shardConfig(0, 1, c.servers(1)))
	for _, ready := range []func() (bool, string){alone.Ready, meta.Ready} {
		if ok, reason := ready(); ok || reason != "no leader is known" {
			t.Errorf("alone: %v, %q", ok, reason)
		}
	}
	all := map[string]*Meta{"c": meta}
	for _, name := range []string{"a", "b"} {
		if all[name], err = c.start(name).OpenMeta(MetaConfig{Generation: 1}); err != nil {
			t.Fatal(err)
		}
		c.open(name, shardConfig(0, 1, c.servers(1)))
	}
	for _, name := range c.nodes {
		eventually(t, name+" to be ready", func() bool {
			shard, _ := c.host(name).Replica(0).Ready()
			meta, _ := all[name].Ready()
			return shard && meta
		})
	}
}

// A snapshot that broke off before an election is not on its way to the leader.
func TestLeaderReceivesNothing(t *testing.T) { virtual.Test(t, testLeaderReceivesNothing) }

func testLeaderReceivesNothing(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.leadership(0, 0)
	r := c.host("a").Replica(0)
	r.receiving.Store(&reception{size: 10})
	eventually(t, "the leader to be ready", func() bool { ok, _ := r.Ready(); return ok })
}

// While a snapshot comes in, readiness says how far it is.
func TestReceptionIsShown(t *testing.T) { virtual.Test(t, testReceptionIsShown) }

func testReceptionIsShown(t *testing.T) {
	slow := newThrottle(200 << 10)
	c := newCluster(t, 2, func(config *Config) {
		fewTrailingLogs(config)
		config.Timing.RPC = timeout
		if config.Node == "b" {
			config.Listener = throttledListener{config.Listener, slow}
		}
	})
	for _, name := range c.nodes {
		c.start(name)
	}
	first := []Server{c.server("a", 1)}
	leader := c.open("a", shardConfig(0, 1, first))
	for i := range 100 {
		c.write(0, fmt.Sprintf("e%d", i), 0, noise(8<<10))
	}
	shorten(t, leader)
	r := c.open("b", shardConfig(0, 2, nil))
	ctx := bounded(t)
	noError(t, leader.AddLearner(ctx, c.server("b", 2)))
	eventually(t, "the snapshot to be on its way", func() bool {
		ok, reason := r.Ready()
		var got, size int
		_, err := fmt.Sscanf(reason, "receiving a snapshot: %d of %d bytes", &got, &size)
		return !ok && err == nil && got > 0 && got < size
	})
	slow.release()
	eventually(t, "the learner to have caught up", func() bool {
		_, reason := r.Ready()
		return strings.Contains(reason, "caught up and has no vote")
	})
}

// stall holds up one of a node's incoming connections for good: the first that has
// carried more than partOfFile.
type stall struct {
	once  sync.Once
	begun chan struct{} // closed when it does
}

const partOfFile = 100 << 10

type stallingListener struct {
	net.Listener
	stall *stall
}

func (l stallingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &stallingConn{Conn: conn, stall: l.stall, closed: make(chan struct{})}, nil
}

type stallingConn struct {
	net.Conn
	stall  *stall
	got    int
	stuck  bool
	once   sync.Once
	closed chan struct{}
}

func (c *stallingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 4<<10)])
	c.got += n
	if c.got > partOfFile {
		c.stall.once.Do(func() {
			c.stuck = true
			close(c.stall.begun)
		})
	}
	if c.stuck {
		<-c.closed
		return 0, net.ErrClosed
	}
	return n, err
}

func (c *stallingConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// A voter that is being sent a file has a vote, too: if the leader freezes meanwhile,
// it helps the other one to lead.
func TestLeaderFrozenWhileItSendsAFileIsReplaced(t *testing.T) {
	virtual.Test(t, testLeaderFrozenWhileItSendsAFileIsReplaced)
}

func testLeaderFrozenWhileItSendsAFileIsReplaced(t *testing.T) {
	i := newIce()
	var held *stall
	c := newCluster(t, 3, func(config *Config) {
		fewTrailingLogs(config)
		config.Timing.RPC = 3 * time.Second
		i.change(config)
		if held != nil && config.Node == "c" {
			config.Listener = stallingListener{config.Listener, held}
		}
	})
	c.startAll(1)
	c.write(0, "e", 0, "x")
	c.wantEverywhere(0, "e", "x")
	noError(t, c.stop("c"))
	for n := range 120 {
		c.write(0, fmt.Sprintf("late%d", n), 0, noise(4<<10))
	}
	for _, name := range []string{"a", "b"} {
		shorten(t, c.host(name).Replica(0))
	}
	held = &stall{begun: make(chan struct{})}
	c.start("c")
	r := c.open("c", shardConfig(0, 1, c.servers(1)))
	eventually(t, "a part of the file", func() bool {
		select {
		case <-held.begun:
			return true
		default:
			return false
		}
	})
	eventually(t, "the replica to know of the file", func() bool { // the connection was read first
		ok, reason := r.Ready()
		return !ok && strings.Contains(reason, "receiving a snapshot")
	})
	leader, old := c.leadership(0, 0)
	i.freeze(leader)
	began := time.Now()
	node, _ := c.leadership(0, old.Term()+1)
	t.Logf("%s has taken over from %s in %v", node, leader, time.Since(began))
	c.write(0, "e", 1, "y")
	i.thaw(leader)
	c.wantEverywhere(0, "e", "y")
	c.wantEqualHashes(0, "thawed")
}
