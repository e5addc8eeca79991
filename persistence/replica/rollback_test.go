package replica

import (
	"testing"
	"time"

	"writ/persistence/consensus"
	"writ/persistence/replica/internal/raftlog"
	"writ/persistence/replica/internal/transport"
)

// A copy that has run for a while has newer stamps than the one that it has forgotten.
func TestRollbackDetectorKnowsItsOwnStamps(t *testing.T) {
	t.Parallel()
	ahead := uint64(time.Now().Add(time.Hour).UnixMilli())
	for name, c := range map[string]struct {
		last, remembered uint64
		copied           bool
	}{
		"a peer that knows nothing":  {1000, 0, false},
		"a peer that was away":       {1000, 900, false},
		"the last one of a process":  {1000, 1000, false},
		"a clock that was set back":  {ahead, ahead + 1, false},
		"one between two processes":  {1000, 1001, true},
		"one beyond the newest made": {1000, ahead, true},
	} {
		h := idleHost(Config{Dir: t.TempDir()})
		noError(t, h.prepareDir())
		for _, first := range []bool{true, false} {
			h = idleHost(h.config)
			noError(t, h.openLog())
			if first {
				h.rollbackDetector.stamps.Last = c.last
				h.rollbackDetector.commit(h.log.NewBatch(), []groupWrite{{Vote: &consensus.Vote{}}})
			} else if err := h.rollbackDetector.observe(transport.Envelope{Shard: stampShard, To: Server{Generation: c.remembered}}); raftlog.IsCorrupt(err) != c.copied {
				t.Errorf("%s: %v", name, err)
			}
			_ = h.log.Close() // it repeats the finding
		}
	}
}

func TestPeersRememberEachOthersNewestStamp(t *testing.T) {
	t.Parallel()
	detectors := map[string]*rollbackDetector{}
	for _, name := range []string{"a", "b"} {
		h := idleHost(Config{Dir: t.TempDir()})
		noError(t, h.prepareDir())
		noError(t, h.openLog())
		t.Cleanup(func() { noError(t, h.log.Close()) })
		h.rollbackDetector.synced, h.rollbackDetector.stamps.Last = 5, 9
		detectors[name] = &h.rollbackDetector
	}
	send := func(from, to, incarnation string) uint64 {
		e, _ := detectors[from].announce(Server{Node: to}, &stampsSent{})
		e.From.Node, e.From.Incarnation = from, incarnation
		noError(t, detectors[to].observe(e))
		return detectors[to].stamps.Peers[from].Stamp
	}
	if got := send("a", "b", ""); got != 0 {
		t.Errorf("a has sent the stamp %d before it was checked", got)
	}
	for _, c := range []struct {
		incarnation  string
		synced, want uint64
	}{{"", 5, 5}, {"", 7, 7}, {"", 6, 7}, {"new", 3, 3}} {
		detectors["b"].synced = c.synced
		if got := send("b", "a", c.incarnation); got != c.want {
			t.Errorf("%+v: a remembers %d", c, got)
		}
	}
}
