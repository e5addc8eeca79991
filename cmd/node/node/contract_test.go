package node_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"writ/cmd/node/node"
	"writ/test/helpers/virtual"
)

// A window below the default retry horizon prevents a new cluster, but not a return to an existing one.
func TestInitialNodeOnANewDiskNeedsNoRetryHorizon(t *testing.T) {
	virtual.Test(t, testInitialNodeOnANewDiskNeedsNoRetryHorizon)
}

func testInitialNodeOnANewDiskNeedsNoRetryHorizon(t *testing.T) {
	c := newSecuredCluster(t, 3, func(cfg *node.Config) { cfg.Window, cfg.RetryHorizon = 30*time.Second, 10*time.Second })
	c.settle()
	c.stopNodes("n1")
	noError(t, os.RemoveAll(c.config("n1").Dir))
	c.conf = func(cfg *node.Config) { cfg.Window = 30 * time.Second }
	c.restart("n1")

	alone := c.config("n4")
	alone.InitialNodes, alone.Join = []string{"n4"}, nil
	if _, err := node.Start(t.Context(), alone); err == nil || !strings.Contains(err.Error(), "--retry-horizon") {
		t.Errorf("a new cluster must be refused with the name of the flag: %v", err)
	}
}
