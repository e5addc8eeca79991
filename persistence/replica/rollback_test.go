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
				h.rollbackDetector.commit(h.log.NewBatch(), nil)
			} else if err := h.rollbackDetector.observe(transport.Envelope{Shard: stampShard, Message: consensus.Message{To: Server{Generation: c.remembered}}}); raftlog.IsCorrupt(err) != c.copied {
				t.Errorf("%s: %v", name, err)
			}
			_ = h.log.Close() // it repeats the finding
		}
	}
}
