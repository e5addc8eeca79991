package replica

import (
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/persistence/replica/internal/raftlog"
)

func TestStoppedProcessIsNoHangingDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		logs := &told{}
		logger := slog.New(slog.NewTextHandler(logs, nil))
		h := &Host{ctx: t.Context(), config: Config{Timing: DefaultTiming()}, logger: logger}
		h.transport = newTransport(h)
		var appending atomic.Int64
		appendingFor := func() time.Duration { return time.Duration(appending.Load()) }
		h.meta = &Meta{group: h.newGroup(raftlog.Key{}, nil, logger)}

		appending.Store(int64(time.Minute)) // it began a minute ago, when the process was stopped
		time.AfterFunc(time.Millisecond, func() { appending.Store(0) })
		h.watchGroups(time.Minute, appendingFor)
		if logs.count("the disk hangs") != 0 || logs.count("the process was paused") != 1 {
			t.Error("the disk is blamed for a write that ends at once")
		}
		appending.Store(int64(time.Minute))
		h.watchGroups(time.Minute, appendingFor)
		if logs.count("the disk hangs") != 1 {
			t.Error("the disk is not blamed for a write that does not end")
		}
	})
}
