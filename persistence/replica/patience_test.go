package replica

import (
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

func TestOverloadedNodesWaitForALateLeader(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		i := newIce()
		c := newCluster(t, 3, func(config *Config) {
			config.Overloaded = func() bool { return true }
			i.change(config)
		})
		c.startAll(1)
		c.write(0, "e", 0, "x")
		node, old := c.leadership(0, 0)
		i.freeze(node)
		<-time.After(1600 * time.Millisecond)
		i.thaw(node)
		c.write(0, "e", 1, "y")
		if _, current := c.leadership(0, 0); current != old {
			t.Fatal("a late leader was replaced")
		}
		i.freeze(node)
		defer i.thaw(node)
		began := time.Now()
		c.leadership(0, old.Term()+1)
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("a silent leader was replaced after %v", took)
		}
	})
}

func TestStarvedNodesWaitForALateLeader(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		i := newIce()
		c := newCluster(t, 3, i.change)
		c.startAll(1)
		c.write(0, "e", 0, "x")
		replacedAfterStalls := func(stalls int) bool {
			node, old := c.leadership(0, 0)
			for range stalls {
				for _, h := range c.hosts {
					h.loop.post(t.Context(), func() { <-time.After(200 * time.Millisecond) })
				}
				<-time.After(400 * time.Millisecond)
			}
			i.freeze(node)
			<-time.After(1600 * time.Millisecond)
			i.thaw(node)
			<-time.After(10 * time.Second)
			_, current := c.leadership(0, 0)
			return current != old
		}
		if replacedAfterStalls(2) {
			t.Error("starved nodes replaced a late leader")
		}
		if !replacedAfterStalls(1) {
			t.Error("a single pause delayed the failover")
		}
	})
}
