package node_test

import (
	"os"
	"strings"
	"testing"

	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/test/helpers/virtual"
)

func TestLastCopyDoesNotLookEmpty(t *testing.T) { virtual.Test(t, testLastCopyDoesNotLookEmpty) }

func testLastCopyDoesNotLookEmpty(t *testing.T) {
	c := newSecuredCluster(t, 3, nil)
	c.settle()
	c.stopNodes("n1", "n2", "n3")
	c.join = nil
	for _, name := range c.names {
		if name != "n1" {
			noError(t, os.RemoveAll(c.config(name).Dir))
		}
		c.nodes[name] = testnode.Start(t, c.config(name))
		c.join = append(c.join, c.nodes[name].Addresses().Gossip)
	}
	testutil.WaitUntil(t, "n1 to name the nodes without data, and those to name their cluster", func() bool {
		return strings.Contains(c.nodes["n1"].Readiness().Reasons["data"], "without their data: n2, n3") &&
			strings.HasPrefix(c.nodes["n2"].Readiness().Reasons["formation"], "joining cluster") &&
			strings.HasPrefix(c.nodes["n3"].Readiness().Reasons["formation"], "joining cluster")
	})
	for name, n := range c.nodes {
		for _, reason := range n.Readiness().Reasons {
			if strings.Contains(reason, "not formed") {
				t.Errorf("%s says: %s", name, reason)
			}
		}
	}
}
