package replica

import (
	"bytes"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

// retransmission holds up the first snapshot that a node is sent, until its sender has
// given up the connection and sent another one, and then delivers it after all.
type retransmission struct {
	seen     atomic.Bool
	held     chan struct{} // closed when the snapshot has come
	release  chan struct{} // closed by the test
	answered chan struct{} // closed when the node has answered it, or has hung up
	mute     bool          // the answer is lost
}

func newRetransmission() *retransmission {
	return &retransmission{held: make(chan struct{}), release: make(chan struct{}), answered: make(chan struct{})}
}

func (r *retransmission) change(c *Config) {
	fewTrailingLogs(c)
	c.Timing.RPC = 2 * time.Second
	if c.Node == "b" {
		c.Listener = &lateListener{c.Listener, r}
	}
}

type lateListener struct {
	net.Listener
	late *retransmission
}

func (l *lateListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &lateConn{Conn: conn, late: l.late}, nil
}

type lateConn struct {
	net.Conn
	late    *retransmission
	held    atomic.Bool
	once    sync.Once
	offered bool
}

// Read implements net.Conn. It holds up the content, which follows the offer.
func (c *lateConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	content := c.offered
	c.offered = bytes.Contains(b[:n], []byte(`"CRC"`))
	if content && c.late.seen.CompareAndSwap(false, true) {
		c.held.Store(true)
		close(c.late.held)
		<-c.late.release
	}
	return n, err
}

func (c *lateConn) Write(b []byte) (int, error) {
	defer c.end()
	if c.late.mute && c.held.Load() {
		_ = c.Conn.Close()
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *lateConn) Close() error {
	defer c.end()
	return c.Conn.Close()
}

func (c *lateConn) end() {
	if c.held.Load() {
		c.once.Do(func() { close(c.late.answered) })
	}
}

// A snapshot that arrives when its receiver has long got on takes nothing from it.
func TestLateSnapshotOfAShardIsNotInstalled(t *testing.T) {
	virtual.Test(t, testLateSnapshotOfAShardIsNotInstalled)
}

func testLateSnapshotOfAShardIsNotInstalled(t *testing.T) {
	late := newRetransmission()
	c := newCluster(t, 2, late.change)
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	for i := range 100 {
		c.write(0, fmt.Sprint("e", i), 0, "x")
	}
	shorten(t, leader)
	learner := c.open("b", shardConfig(0, 2, nil))
	ctx := bounded(t)
	noError(t, leader.AddLearner(ctx, c.server("b", 2)))
	<-late.held
	eventually(t, "b to catch up by a second one", func() bool {
		_, reason := learner.Ready()
		return strings.Contains(reason, "caught up and has no vote")
	})
	c.write(0, "before", 0, "x")
	c.wantEverywhere(0, "before", "x")
	applied := learner.Status().AppliedIndex
	close(late.release)
	<-late.answered
	c.write(0, "after", 0, "x")
	c.wantEverywhere(0, "after", "x")
	// The status changes after the store.
	eventually(t, fmt.Sprint("b to apply more than ", applied, " entries"), func() bool { return learner.Status().AppliedIndex > applied })
	noError(t, c.stop("b"))
	c.start("b")
	if s := c.open("b", shardConfig(0, 2, nil)).Status(); s.State != Serving {
		t.Errorf("opened again b stands as %s: %s", s.State, s.Reason)
	}
	c.wantEqualHashes(0, "late")
}

func TestLateSnapshotOfTheMetaGroupIsNotInstalled(t *testing.T) {
	virtual.Test(t, testLateSnapshotOfTheMetaGroupIsNotInstalled)
}

func testLateSnapshotOfTheMetaGroupIsNotInstalled(t *testing.T) {
	late := newRetransmission()
	c := newCluster(t, 2, late.change)
	for _, name := range c.nodes {
		c.start(name)
	}
	a, err := c.host("a").OpenMeta(MetaConfig{Generation: 1, Bootstrap: []Server{c.server("a", 1)}})
	noError(t, err)
	metas := map[string]*Meta{"a": a}
	for i := range 100 {
		put(t, metas, "n", fmt.Sprint(i))
	}
	trimNow(t, a.group)
	b, err := c.host("b").OpenMeta(MetaConfig{Generation: 1})
	noError(t, err)
	ctx := bounded(t)
	noError(t, a.AddLearner(ctx, c.server("b", 1)))
	same := func() bool { return b.State().GetVersion() == a.State().GetVersion() }
	<-late.held
	eventually(t, "b to catch up by a second one", same)
	put(t, metas, "n", "before")
	eventually(t, "b to hear of a change", same)
	close(late.release)
	<-late.answered
	put(t, metas, "n", "after")
	eventually(t, "b to hear of a change", same)
	noError(t, c.stop("b"))
	if _, err := c.start("b").OpenMeta(MetaConfig{Generation: 1}); err != nil {
		t.Errorf("opened again: %v", err)
	}
}

// Whoever has installed a snapshot, and could not say so, is sent it again. In a quiet
// group there is no newer one.
func TestSnapshotWhoseAnswerIsLostCounts(t *testing.T) {
	virtual.Test(t, testSnapshotWhoseAnswerIsLostCounts)
}

func testSnapshotWhoseAnswerIsLostCounts(t *testing.T) {
	lost := newRetransmission()
	lost.mute = true
	close(lost.release)
	c := newCluster(t, 2, lost.change)
	for _, name := range c.nodes {
		c.start(name)
	}
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	for i := range 100 {
		c.write(0, fmt.Sprint("e", i), 0, "x")
	}
	shorten(t, leader)
	learner := c.open("b", shardConfig(0, 2, nil))
	ctx := bounded(t)
	noError(t, leader.AddLearner(ctx, c.server("b", 2)))
	<-lost.answered
	eventually(t, "b to catch up", func() bool {
		_, reason := learner.Ready()
		return strings.Contains(reason, "caught up and has no vote")
	})
}
