package replica

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"writ/test/helpers/virtual"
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

func TestPurgeLeavesNoBytes(t *testing.T) { virtual.Test(t, testPurgeLeavesNoBytes) }

func testPurgeLeavesNoBytes(t *testing.T) {
	c := startCluster(t, 1, nil)
	node := c.nodes[0]
	inTable, inWAL := rand.Text(), rand.Text()
	c.write(0, "a", 0, inTable)
	for range 3 { // into a table, and into write-ahead logs that wait for reuse
		noError(t, c.host(node).log.Flush(t.Context()))
	}
	c.write(0, "a", 1, string(make([]byte, 8<<10))+inWAL) // behind what a reuse overwrites
	c.write(0, "a", 2, "kept")
	if !logHolds(t, c, node, inTable) || !logHolds(t, c, node, inWAL) {
		t.Fatal("the search does not find what is there")
	}
	noError(t, c.host(node).PurgeLog(t.Context()))
	if logHolds(t, c, node, inTable) || logHolds(t, c, node, inWAL) {
		t.Error("the log's files still hold a purged entry")
	}
	c.write(0, "a", 3, "after")
	c.reopen(node)
	c.wantEverywhere(0, "a", "after")
}

func TestOldEntriesExpireOnAllNodes(t *testing.T) { virtual.Test(t, testOldEntriesExpireOnAllNodes) }

func testOldEntriesExpireOnAllNodes(t *testing.T) {
	c := startCluster(t, 3, func(config *Config) { config.LogRetention = time.Second })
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

// A node's stop waits for the calls in progress, so a purge that waits for a backup must end with its caller.
func TestPurgeEndsWithItsCaller(t *testing.T) { virtual.Test(t, testPurgeEndsWithItsCaller) }

func testPurgeEndsWithItsCaller(t *testing.T) {
	c := startCluster(t, 1, nil)
	h := c.host(c.nodes[0])
	c.write(0, "a", 0, "first")
	first, _ := h.Replica(0).log.Bounds()
	h.Replica(0).KeepLog("backup", first, time.Hour)
	c.write(0, "a", 1, "second")
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	began := time.Now()
	if err := h.PurgeLog(ctx); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > PurgeWait/2 {
		t.Errorf("the purge ended after %v with %v", time.Since(began), err)
	}
}

func TestLogAgesByRunningTime(t *testing.T) { virtual.Test(t, testLogAgesByRunningTime) }

func testLogAgesByRunningTime(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "a", 0, "first")
	c.write(0, "a", 1, "second")
	r := c.host(c.nodes[0]).Replica(0)
	r.log.SetAgeMark(time.Now().AddDate(-1, 0, 0)) // as if the clock had stepped forward since
	if r.expire(time.Hour) {
		t.Error("a clock step has expired the log")
	}
	r.ageSavedAt = r.ageSavedAt.Add(-40 * time.Minute)
	if r.expire(time.Hour) {
		t.Error("the log has expired after 40 minutes")
	}
	r.ageSavedAt = time.Now().Add(-30 * time.Minute) // only the stored age is left of the first 40 minutes
	eventually(t, "the expiry after 70 minutes", func() bool { return r.expire(time.Hour) })
}
