package replica

import (
	"bytes"
	"os"
	"strings"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

// A file is opened without being read, and damage that no command meets is found by the scrub.
func TestFileIsScrubbed(t *testing.T) { virtual.Test(t, testFileIsScrubbed) }

func testFileIsScrubbed(t *testing.T) {
	c := startCluster(t, 1, func(config *Config) {
		config.Store.quickOpen, config.Store.maintainInterval = 1, 10*time.Millisecond
	})
	node := c.nodes[0]
	c.write(0, "cold", 0, "nobody reads this")
	r := c.host(node).Replica(0)
	flush(t, r)

	restart := func(change func([]byte) []byte) {
		noError(t, c.stop(node))
		content, err := os.ReadFile(r.path())
		if err == nil {
			err = os.WriteFile(r.path(), change(content), 0o600)
		}
		noError(t, err)
		noError(t, os.Chtimes(r.path(), time.Now(), time.Now())) // the file system's clock may not have ticked
		c.start(node)
		r = c.open(node, shardConfig(0, 1, nil))
	}
	restart(bytes.Clone)
	eventually(t, "a scrub", func() bool { return !r.Checked().IsZero() })

	scrubbed := r.Checked()
	noError(t, c.stop(node))
	c.start(node)
	r = c.open(node, shardConfig(0, 1, nil))
	<-time.After(time.Second)
	if !r.Checked().Equal(scrubbed) {
		t.Errorf("after a clean stop, the last scrub is from %v instead of %v", r.Checked(), scrubbed)
	}

	restart(func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("nobody"), []byte("NOBODY")) })
	eventually(t, "the failure", func() bool { return r.Status().State == Failed })
	if s := c.reopen(node).Status(); s.State != Quarantined || !strings.Contains(s.Reason, "checksum") {
		t.Errorf("opened again it stands as %s (%s)", s.State, s.Reason)
	}
}

func TestScrubPeriodFitsTheData(t *testing.T) {
	t.Parallel()
	for size, want := range map[int64]time.Duration{0: 6 * time.Hour, 64 << 30: 6 * time.Hour, 1 << 40: 96 * time.Hour} {
		if got := scrubPeriod(size); got != want {
			t.Errorf("%d bytes are scrubbed every %v, want %v", size, got, want)
		}
	}
}
