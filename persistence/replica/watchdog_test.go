package replica

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"
)

func TestStoppedProcessIsNoHangingDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &told{}
		logger := slog.New(slog.NewTextHandler(said, nil))
		g := newGroup(Server{}, groupKey{}, DefaultTiming(), logger)
		g.log = &groupLog{node: &nodeLog{born: time.Now().Add(-time.Minute)}}
		g.connect(hello{}, nil)
		close(g.ready)
		defer func() { _ = g.stop() }()
		h := &Host{ctx: t.Context(), config: Config{Timing: g.timing}, logger: logger, meta: &Meta{group: g}}

		g.log.appending.Store(1) // a minute ago, when the process was stopped
		time.AfterFunc(time.Millisecond, func() { g.log.appending.Store(0) })
		h.watchGroups(time.Minute)
		if said.count("the disk hangs") != 0 || said.count("the process has stood still") != 1 {
			t.Error("the disk is blamed for a write that ends at once")
		}
		g.log.appending.Store(1)
		h.watchGroups(time.Minute)
		if said.count("the disk hangs") != 1 {
			t.Error("the disk is not blamed for a write that does not end")
		}
	})
}
