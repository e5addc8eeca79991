package replica

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"writ/test/helpers/virtual"
)

func TestDiskIsProbedUntilItWorks(t *testing.T) { virtual.Test(t, testDiskIsProbedUntilItWorks) }

func testDiskIsProbedUntilItWorks(t *testing.T) {
	c := startCluster(t, 1, nil)
	h := c.host("a")
	want := func(when string, wantProbed, wantFailed bool) {
		t.Helper()
		<-time.After(2*writeProbeInterval + time.Second)
		if probed, err := h.WriteProbe(); probed != wantProbed || (err != nil) != wantFailed {
			t.Errorf("%s: probed is %t, with the error %v", when, probed, err)
		}
	}
	want("all is healthy", false, false)
	h.Replica(0).fail(syscall.EIO)
	want("one file has failed", true, false)
	obstacle := filepath.Join(h.shardDir(), writeProbeFile)
	noError(t, os.Mkdir(obstacle, 0o700))
	want("no file can be written", true, true)
	if reason := h.Replica(0).Status().Reason; !strings.Contains(reason, "cannot be replaced") {
		t.Errorf("the reason is %q", reason)
	}
	noError(t, h.Drop(0))
	want("the replica has moved away", true, true)
	noError(t, os.Remove(obstacle))
	want("the disk has returned", false, false)
}

func TestUnansweredProbeHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p writeProbe
		p.run(func() error { return nil })
		p.run(func() error {
			<-time.After(2 * writeProbeInterval)
			if _, err := p.result(); !errors.Is(err, errProbeUnanswered) {
				t.Errorf("while the probe hangs: %v", err)
			}
			return nil
		})
	})
}
