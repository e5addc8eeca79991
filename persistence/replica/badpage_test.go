package replica

import (
	"os"
	"strings"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

// A leader that meets a damaged page in its file while it reads does not lead on. It says
// why, and whoever opens it again finds that it has to be replaced.
func TestLeaderThatReadsADamagedPageStepsDown(t *testing.T) {
	virtual.Test(t, testLeaderThatReadsADamagedPageStepsDown)
}

func testLeaderThatReadsADamagedPageStepsDown(t *testing.T) {
	c := newCluster(t, 3, func(config *Config) { config.Store.FlushInterval = time.Hour }) // a flush would find it too
	c.startAll(1)
	c.write(0, "e", 0, "x")
	node, l := c.leadership(0, 0)
	r := c.host(node).Replica(0)
	flush(t, r)
	info, err := os.Stat(r.path())
	noError(t, err)
	f, err := os.OpenFile(r.path(), os.O_WRONLY, 0)
	noError(t, err)
	heads := int64(2 * os.Getpagesize())
	if _, err := f.WriteAt(make([]byte, info.Size()-heads), heads); err != nil {
		t.Fatal(err)
	}
	noError(t, f.Close())
	if got, err := r.Store().Entity(refOf("e")); err == nil {
		t.Errorf("read %v from a damaged file", got)
	}
	if l.Context().Err() == nil {
		t.Error("it leads on")
	}
	if s := r.Status(); s.State != Failed || !strings.Contains(s.Reason, r.path()) {
		t.Errorf("it stands as %s (%s)", s.State, s.Reason)
	}
	if ok, reason := r.Ready(); ok || !strings.Contains(reason, r.path()) {
		t.Errorf("ready: %v, %q", ok, reason)
	}
	c.leadership(0, l.Term()+1)
	c.write(0, "e", 1, "y")
	if s := c.reopen(node).Status(); s.State != Quarantined || !strings.Contains(s.Reason, r.path()) {
		t.Errorf("opened again it stands as %s (%s)", s.State, s.Reason)
	}
}
