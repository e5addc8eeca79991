package membership

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// The link between a and c is broken, and both hold each other for dead when b starts. Tunnels need gossip, so they
// must find each other through b without waiting for a periodic exchange, or for an attempt that hangs.
func TestNodesBehindABrokenLinkMeetThroughAReturningNode(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	var cut sync.Map
	var hang atomic.Bool
	over := make(chan struct{})
	defer close(over)
	configure := func(name string, seeds ...string) Config {
		c := config(t, name, seeds...)
		c.RejoinInterval = time.Hour
		c.tune = func(m *memberlist.Config) {
			fast(m)
			m.PushPullInterval, m.GossipToTheDeadTime = 0, time.Hour
		}
		c.block = func(addr string) bool {
			_, blocked := cut.Load(name + ">" + addr)
			return blocked
		}
		return c
	}
	a := start(t, configure("a"))
	b := start(t, configure("b", addr(a)))
	const silent = "127.0.0.1:1" // a seed at which every attempt hangs in block, and is never dialled
	third := configure("c", addr(a), addr(b), silent)
	blocked := third.block
	hung := make(chan struct{}, 1)
	third.block = func(addr string) bool {
		if addr != silent {
			return blocked(addr)
		}
		if hang.Load() {
			hung <- struct{}{}
			<-over
		}
		return true
	}
	c := start(t, third)
	for _, g := range []*Gossip{a, c} {
		await(t, g, "three members", sees(g, "a", "b", "c"))
	}
	settled(t, c)
	hang.Store(true)
	cut.Store("a>"+addr(c), nil)
	cut.Store("c>"+addr(a), nil)
	again := configure("b", addr(a))
	again.Bind = addr(b)
	noError(t, b.Close())
	for _, g := range []*Gossip{a, c} {
		await(t, g, "being alone", sees(g, g.name))
	}
	<-hung
	start(t, again)
	for _, g := range []*Gossip{a, c} {
		await(t, g, "three members again", sees(g, "a", "b", "c"))
	}
}
