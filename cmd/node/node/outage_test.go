package node_test

import (
	"testing"
	"time"

	"writ/actors/client"
	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// Downtime is no sign of a lost or copied disk, so the cluster needs neither "writ cluster init" nor "writ cluster resume".
func TestClusterServesAfterALongOutage(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newSecuredCluster(t, 3, nil)
		deposit := func(key string) uint64 {
			cl := c.client()
			defer func() { _ = cl.Close() }()
			out, err := cl.Submit(t.Context(), "account", "alice", key, eur(100), client.SubmitOptions{})
			noError(t, err)
			return out.Version
		}
		deposit("before")
		c.stop()
		<-time.After(30 * 24 * time.Hour)

		c.conf = func(cfg *node.Config) { cfg.Init = false }
		c.start()
		if version := deposit("after"); version != 2 {
			t.Errorf("the second deposit has version %d", version)
		}
		c.audit()
	})
}
