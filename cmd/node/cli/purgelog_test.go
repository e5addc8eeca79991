package cli

import (
	"context"
	"crypto/rand"
	"path/filepath"
	"testing"
	"time"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

const purgeLine = "cluster compact --purge-log"

// deposit sends a command to each of some accounts of the tenant acme.
func (c *roleCluster) deposit(key string, ids ...string) {
	c.t.Helper()
	for _, id := range ids {
		expectOutput(c.t, c.as("app", `submit --kind account --command Deposit --data {"amount_minor":1,"currency":"EUR"} --key`, key, "--id", id), 0, "")
	}
}

// holdLogs makes n2 keep all its log entries for a backup, until release is called.
func (c *roleCluster) holdLogs() (release func()) {
	cluster := adminclient.NewCluster(adminclient.Config{Addresses: []string{"127.0.0.1:7410"}, Token: "backup", TLS: c.trust})
	c.t.Cleanup(cluster.Close)
	service := nodev1.NewBackupServiceClient(cluster.Conn(adminclient.HasShards))
	keep := func(first ...uint64) {
		if _, err := service.KeepLog(c.t.Context(), &nodev1.KeepLogRequest{Node: "n2", Holder: "slow", First: first}); err != nil {
			c.t.Error(err)
		}
	}
	keep(2, 2, 2, 2)
	ctx, cancel := context.WithCancel(c.t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for syncutil.Sleep(ctx, time.Second) {
			keep(2, 2, 2, 2)
		}
	}()
	return func() {
		cancel()
		<-ended
		keep()
	}
}

func TestPurgeOfIdleShardsEnds(t *testing.T) {
	virtual.Run(t, "after a restore", func(t *testing.T) {
		c := startRestoredRoleCluster(t)
		expectOutput(t, c.as("cluster", purgeLine), 0, "log of n3: purged")
	})
	virtual.Run(t, "after a join and a split", func(t *testing.T) {
		c, secret := newRoleCluster(t).start(), rand.Text()
		c.deposit(secret, "alice")
		c.deposit("later", "alice")
		c.start("n4")
		expectOutput(t, c.as("cluster", purgeLine), 0, "log of n4: purged")
		if found := filesWith(t, filepath.Join(c.dir, "n1", "log"), secret); len(found) > 0 {
			t.Errorf("the key is still in %q", found)
		}
		expectOutput(t, c.as("cluster", "cluster split 0"), 0, "")
		expectOutput(t, c.as("cluster", purgeLine), 0, "log of n4: purged")
	})
}

func TestPurgeFailsOnceIfABackupIsBehind(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newRoleCluster(t).start()
		release := c.holdLogs()
		c.deposit("first", "alice")
		c.deposit("second", "alice")
		began := time.Now()
		c.as("operate", purgeLine).says(t, 1, "log of n2: waiting for a backup", "node n2 keeps old entries for a backup")
		if took := time.Since(began); took > 2*time.Minute {
			t.Errorf("the purge has failed only after %v", took)
		}

		// A backup that archives the log once a minute is not behind.
		time.AfterFunc(time.Minute, release)
		c.as("operate", purgeLine).says(t, 0, "log of n2: waiting for a backup", "log of n2: purged")
	})
}

func TestPurgeFailsOnceIfNodesAreDown(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newRoleCluster(t).start()
		for _, name := range []string{"n2", "n3"} {
			noError(t, c.nodes[name].Kill())
			delete(c.nodes, name)
		}
		<-time.After(10 * time.Second) // n1 gives up its leaderships
		began := time.Now()
		c.as("cluster", purgeLine, "--node", "n1").says(t, 1, "nothing was compacted")
		if took := time.Since(began); took > 2*time.Minute {
			t.Errorf("the purge has failed only after %v", took)
		}
	})
}
