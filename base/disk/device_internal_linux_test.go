package disk

import (
	"testing"
	"time"
)

func TestCountersOfLinux(t *testing.T) {
	t.Parallel()
	got, err := parseCounters("vda", "  100    7  2000    51   200   22  6000   475   3    661   526    40   0 222   88   36   20\n")
	want := Counters{Device: "vda", Reads: 100, Writes: 200, BytesRead: 1_024_000, BytesWritten: 3_072_000, Busy: 661 * time.Millisecond, Queued: 526 * time.Millisecond}
	if err != nil || got != want {
		t.Errorf("counters %+v, %v", got, err)
	}
	if got, err := countersOf("/proc"); err == nil {
		t.Errorf("a file system without a device has the counters %+v", got)
	}
}
