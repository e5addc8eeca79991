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
		h := &Host{ctx: t.Context(), config: Config{Timing: DefaultTiming()}, logger: logger, links: &links{}, log: &nodeLog{born: time.Now().Add(-time.Minute)}}
		h.meta = &Meta{group: h.newGroup(groupKey{}, nil, logger)}

		h.log.appending.Store(1) // a minute ago, when the process was stopped
		time.AfterFunc(time.Millisecond, func() { h.log.appending.Store(0) })
		h.watchGroups(time.Minute)
		if said.count("the disk hangs") != 0 || said.count("the process was paused") != 1 {
			t.Error("the disk is blamed for a write that ends at once")
		}
		h.log.appending.Store(1)
		h.watchGroups(time.Minute)
		if said.count("the disk hangs") != 1 {
			t.Error("the disk is not blamed for a write that does not end")
		}
	})
}
