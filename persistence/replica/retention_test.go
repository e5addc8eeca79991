package replica

import (
	"bytes"
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// logHolds searches the files of a node's log. The text must be random, or compression could hide it.
func logHolds(t *testing.T, c *cluster, node, text string) bool {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(c.dirs[node], logDir, "*"))
	if err != nil || len(names) == 0 {
		t.Fatalf("the log has the files %q: %v", names, err)
	}
	for _, name := range names {
		if content, _ := os.ReadFile(name); bytes.Contains(content, []byte(text)) { // it may be gone by now
			return true
		}
	}
	return false
}

func TestPurgeLeavesNoBytes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, nil)
	c.startAll(1)
	node := c.nodes[0]
	inTable, inWAL := rand.Text(), rand.Text()
	c.write(0, "a", 0, inTable)
	for range 3 { // into a table, and into write-ahead logs that wait for reuse
		if err := c.host(node).log.Flush(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	c.write(0, "a", 1, string(make([]byte, 8<<10))+inWAL) // behind what a reuse overwrites
	c.write(0, "a", 2, "kept")
	if !logHolds(t, c, node, inTable) || !logHolds(t, c, node, inWAL) {
		t.Fatal("the search does not find what is there")
	}
	if err := c.host(node).PurgeLog(t.Context()); err != nil {
		t.Fatal(err)
	}
	if logHolds(t, c, node, inTable) || logHolds(t, c, node, inWAL) {
		t.Error("the log's files still hold a purged entry")
	}
	c.write(0, "a", 3, "after")
	c.reopen(node)
	c.wantEverywhere(0, "a", "after")
}

func TestOldEntriesExpireOnAllNodes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, func(config *Config) { config.LogRetention = time.Second })
	c.startAll(1)
	secret := rand.Text()
	c.write(0, "a", 0, secret)
	c.write(0, "a", 1, "kept")
	c.wantEverywhere(0, "a", "kept")
	for _, node := range c.nodes {
		eventually(t, "the end of the entry on "+node, func() bool { return !logHolds(t, c, node, secret) })
	}
	c.write(0, "a", 2, "after")
	c.wantEverywhere(0, "a", "after")
}
