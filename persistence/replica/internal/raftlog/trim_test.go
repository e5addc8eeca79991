package raftlog

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBackupsKeepTheLogWithinBounds(t *testing.T) {
	t.Parallel()
	l := testGroup(openTestLog(t, t.TempDir()), 1)
	l.limit = markBytes
	store(t, l, entries(1, 100, 1))
	want := func(first uint64, when string) {
		t.Helper()
		if got := l.FirstNeeded(1, 100, 0); got != first {
			t.Errorf("%s the log is kept from %d, want %d", when, got, first)
		}
	}
	l.Keep("a", 20, time.Hour)
	l.Keep("b", 30, time.Hour)
	want(20, "for two backups")
	l.kept["a"] = Hold{20, time.Now()}
	want(30, "when one has fallen silent")
	for range maxHeldLogs + 1 {
		l.sizes.add(100, markBytes)
	}
	want(100, "when the other has let it grow too large")
}

func TestPinsEndBySizeAndNotByAge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &Log{first: 10, last: 100}
		want := func(catchUpLimit, first uint64, when string) {
			t.Helper()
			if got := l.FirstNeeded(1, 100, catchUpLimit); got != first {
				t.Errorf("%s the log is kept from %d, want %d", when, got, first)
			}
		}
		l.Pin(5)
		want(0, 100, "for entries that are gone")
		release := l.Pin(20)
		l.Pin(30)
		<-time.After(24 * time.Hour)
		want(0, 20, "after a day")
		l.PinForPeer(22, time.Now().Add(time.Second))
		want(25, 30, "when it has outgrown two pins")
		release(time.Minute)
		want(0, 20, "in the grace period")
		<-time.After(time.Minute)
		want(0, 30, "after the grace period")
		release(time.Minute)
		want(0, 30, "after a second release")
		l.PinForPeer(5, time.Now().Add(time.Minute))
		l.PinForPeer(25, time.Now().Add(time.Minute))
		want(0, 25, "when a peer's first pin was for entries that are gone")
	})
}

func TestHoldsSurviveARestart(t *testing.T) {
	t.Parallel()
	node := openTestLog(t, t.TempDir())
	l := testGroup(node, 1)
	store(t, l, entries(1, 100, 1))
	l.Keep("a", 20, time.Hour)
	if again := testGroup(node, 1); !again.Keeps(20) || again.Keeps(19) {
		t.Errorf("the holds after a restart are %v", again.kept)
	}
	l.Keep("a", 0, 0)
	if again := testGroup(node, 1); again.Keeps(100) {
		t.Errorf("a released hold is back: %v", again.kept)
	}
}
