package disk_test

import (
	"strings"
	"testing"
	"time"

	"writ/base/disk"
)

func TestSaturationNeedsABusyDiskAndCallsThatWait(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		operations         uint64
		each, busy         time.Duration
		callsWait, cpuBusy bool
		seconds            int
		want               string
	}{
		"the limit of operations":    {3000, 20 * time.Millisecond, time.Second, true, false, 20, "3000 reads, 0 writes and 12 MiB per second, and an operation takes 20ms"},
		"a few readers at the limit": {3000, time.Millisecond, time.Second, true, false, 20, "its disk sdb is the limit"},
		"slow syncs":                 {20, 50 * time.Millisecond, time.Second, true, true, 20, "takes 50ms"},
		"a burst":                    {3000, 20 * time.Millisecond, time.Second, true, false, 7, ""},
		"a backup on an idle node":   {500, 20 * time.Millisecond, time.Second, false, false, 20, ""},
		"a log without a pause":      {1000, time.Millisecond, time.Second, true, false, 20, ""},
		"a fast disk without CPUs":   {20_000, 200 * time.Microsecond, time.Second, true, true, 20, ""},
		"slow handlers":              {50, 10 * time.Millisecond, time.Second / 2, true, false, 20, ""},
	} {
		var load disk.Load
		now := disk.Interval{End: time.Now(), CallsWait: c.callsWait, CPUBusy: c.cpuBusy}
		device := disk.Counters{Device: "sdb"}
		second := func() {
			now.End = now.End.Add(time.Second)
			now.Devices = []disk.Counters{device}
			load.Observe(now)
		}
		for range c.seconds {
			device.Reads += c.operations
			device.BytesRead += c.operations * 4096
			device.Busy += c.busy
			device.Queued += time.Duration(c.operations) * c.each
			second()
		}
		if got := load.Saturation(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
		for range 8 {
			second()
		}
		if got := load.Saturation(); got != "" {
			t.Errorf("%s: after the load has ended: %q", name, got)
		}
	}
}

func TestWaitsThatNoDeviceCounts(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	read, sync := (*disk.Load).NoteRead, (*disk.Load).NoteSync
	for name, c := range map[string]struct {
		note  func(*disk.Load, time.Duration)
		count int
		each  time.Duration
		now   disk.Interval
		want  string
	}{
		"a limit on reads":  {read, 25, 400 * ms, disk.Interval{CallsWait: true}, "25 reads per second take 400ms each"},
		"a limit on writes": {sync, 20, 50 * ms, disk.Interval{CallsWait: true}, "20 syncs per second take 50ms each"},
		"fast reads":        {read, 3000, ms, disk.Interval{CallsWait: true}, ""},
		"a few slow reads":  {read, 10, 10 * ms, disk.Interval{CallsWait: true}, ""},
		"a merge":           {read, 25, 40 * ms, disk.Interval{}, ""},
		"no CPU time":       {read, 100, 40 * ms, disk.Interval{CallsWait: true, CPUBusy: true}, ""},
		"waits for a CPU":   {read, 100, 20 * ms, disk.Interval{CallsWait: true, CPUDelay: 10 * ms}, ""},
	} {
		var load disk.Load
		for range 15 {
			for range c.count {
				c.note(&load, c.each)
			}
			c.now.End = c.now.End.Add(time.Second)
			load.Observe(c.now)
		}
		if got := load.Saturation(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
