package replica

import (
	"errors"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/system"
	"writ/test/helpers/virtual"
)

func TestWhichReplicasKeepFailing(t *testing.T) { virtual.Test(t, testWhichReplicasKeepFailing) }

func testWhichReplicasKeepFailing(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	r := c.host("a").Replica(0)
	for _, cause := range []error{syscall.ENOSPC, errBacklog, syscall.EIO} {
		for i := 1; i <= maxRelapses; i++ {
			applied := r.Status().AppliedIndex
			r.fail(cause)
			want := i == maxRelapses && errors.Is(cause, syscall.EIO)
			if index := r.Status().FailingIndex; (index >= applied) != want {
				t.Errorf("after %d times %q at entry %d, the failing index is %d", i, cause, applied, index)
			}
			r = c.reopen("a")
		}
	}
}

func TestOutagesThatPassAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var f failures
		for range 2 * maxRelapses {
			f.noteOpen()
			<-time.After(relapseWithin + time.Second)
			f.note(7)
			f.note(0)
			if f.failingIndex() != 0 {
				t.Fatal("a short outage counts")
			}
		}
		<-time.After(outageLimit)
		if f.failingIndex() != 0 {
			t.Error("the time of a check that is still running counts")
		}
		f.note(0)
		if index := f.failingIndex(); index != 7 {
			t.Errorf("after a long outage, the failing index is %d", index)
		}
	})
}

func TestReplicaThatCannotCloseAsksForOneRestart(t *testing.T) {
	virtual.Test(t, testReplicaThatCannotCloseAsksForOneRestart)
}

func testReplicaThatCannotCloseAsksForOneRestart(t *testing.T) {
	c := startCluster(t, 1, nil)
	for _, want := range []bool{true, false} {
		h := c.host("a")
		r := h.Replica(0)
		hanging := make(chan struct{})
		r.spawn(func() { <-hanging })
		r.fail(syscall.EIO)
		if h.Reopen(shardConfig(0, 1, nil)) == nil || h.NeedsRestart() {
			t.Error("the host has not waited for the replica")
		}
		<-time.After(outageLimit)
		if h.Reopen(shardConfig(0, 1, nil)) == nil || h.NeedsRestart() != want || r.Status().FailingIndex == 0 {
			t.Errorf("restart: %v, want %v; status: %+v", h.NeedsRestart(), want, r.Status())
		}
		close(hanging)
		eventually(t, "the end of the request", func() bool { return !h.NeedsRestart() })
		_ = c.stop("a") // it repeats the failure
		c.start("a")
		c.open("a", shardConfig(0, 1, nil))
	}
}

func TestReplicaIsFailedUntilItServes(t *testing.T) {
	virtual.Test(t, testReplicaIsFailedUntilItServes)
}

func testReplicaIsFailedUntilItServes(t *testing.T) {
	c := startCluster(t, 1, nil)
	c.write(0, "e", 0, "x")
	h := c.host("a")
	failed := h.Replica(0)
	failed.fail(syscall.EIO)
	failed.closeFailed()
	f, err := os.Open(failed.path())
	noError(t, err)
	_, err = system.TryLock(f) // the check waits for this lock, and then gives up
	noError(t, err)
	result := make(chan error)
	go func() { result <- h.Reopen(shardConfig(0, 1, nil)) }()
	eventually(t, "the check", func() bool { return h.Replica(0) != failed })
	if s := h.Replica(0).Status(); s.State != Failed || s.Reason != syscall.EIO.Error() {
		t.Errorf("during the check: %+v", s)
	}
	if err := <-result; err == nil || h.Replica(0).Status().State != Failed {
		t.Errorf("after the check: %v, %+v", err, h.Replica(0).Status())
	}

	failed = h.Replica(0)
	go func() { result <- h.Reopen(shardConfig(0, 1, nil)) }()
	eventually(t, "the next check", func() bool { return h.Replica(0) != failed })
	noError(t, errors.Join(f.Close(), h.Drop(0), <-result))
	if h.Replica(0) != nil || !isMissing(failed.path()) {
		t.Error("the check has brought a dropped replica back")
	}
}
