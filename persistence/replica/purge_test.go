package replica

import (
	"crypto/rand"
	"strings"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

// idleAfterAJoin returns a cluster whose only shard has ended its log with a change of members, and a text in an
// earlier entry.
func idleAfterAJoin(t *testing.T, change func(*Config)) (_ *cluster, secret string) {
	t.Helper()
	c, secret := newCluster(t, 2, change), rand.Text()
	c.start("a")
	c.start("b")
	leader := c.open("a", shardConfig(0, 1, []Server{c.server("a", 1)}))
	c.write(0, "k", 0, secret)
	c.write(0, "k", 1, "kept")
	addLearner(t, c, leader)
	c.wantEverywhere(0, "k", "kept")
	if !logHolds(t, c, "a", secret) {
		t.Fatal("the search does not find what is there")
	}
	return c, secret
}

func TestIdleShardIsPurgedAfterAChangeOfMembers(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, secret := idleAfterAJoin(t, nil)
		for _, node := range c.nodes {
			noError(t, c.host(node).PurgeLog(t.Context()))
			if logHolds(t, c, node, secret) {
				t.Errorf("the log of %s still holds a purged entry", node)
			}
		}
	})
}

func TestIdleShardExpiresAfterAChangeOfMembers(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, secret := idleAfterAJoin(t, func(config *Config) { config.LogRetention = 4 * time.Minute })
		<-time.After(5 * time.Minute)
		for _, node := range c.nodes {
			if logHolds(t, c, node, secret) {
				t.Errorf("the log of %s still holds an expired entry", node)
			}
		}
	})
}

func TestLogExpiresOnANodeWithoutReplicas(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c, secret := idleAfterAJoin(t, func(config *Config) { config.LogRetention = 4 * time.Minute })
		noError(t, c.host("a").Drop(0))
		<-time.After(5 * time.Minute)
		if logHolds(t, c, "a", secret) {
			t.Error("the log still holds an entry of a shard that has left")
		}
	})
}

func TestPurgeSaysWhatItWaitsFor(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const life = 10 * time.Second
		c := startCluster(t, 1, nil)
		h := c.host("a")
		r := h.Replica(0)
		for text, retain := range map[string]func(index uint64){
			"a backup that has not read": func(index uint64) { r.KeepLog("backup", index, life) },
			"receiving a snapshot":       func(index uint64) { r.log.PinForPeer(index, time.Now().Add(life)) },
			"is being sent": func(index uint64) {
				release := r.log.Pin(index)
				time.AfterFunc(life, func() { release(0) })
			},
		} {
			c.write(0, text, 0, "old")
			retain(r.applied.Load())
			c.write(0, text, 1, "new")
			waits, err := h.PollPurge(t.Context(), nil)
			if said := DescribeWaits(waits); err != nil || !strings.Contains(said, text) || !strings.Contains(said, "(shard 0)") {
				t.Fatalf("the purge waits for %q, want %q: %v", said, text, err)
			}
			// A backup of a busy shard always needs its newest entries, which must not prolong the purge.
			r.KeepLog("busy", r.applied.Load()+1, time.Hour)
			c.write(0, text, 2, "newer")
			c.write(0, text, 3, "newest")
			<-time.After(life)
			if waits, err = h.PollPurge(t.Context(), waits); err != nil || len(waits) > 0 {
				t.Fatalf("the purge still waits for %s: %v", DescribeWaits(waits), err)
			}
			r.KeepLog("busy", 0, 0)
		}
	})
}
