package heap

import (
	"log/slog"
	"math"
	"testing"
	"time"
)

const mib = 1 << 20

func TestDerive(t *testing.T) {
	t.Parallel()
	const unset = math.MaxInt64 / mib
	for name, tt := range map[string]struct{ flag, goLimit, container, machine, want uint64 }{
		"container":                 {0, unset, 1024, 8192, 512},
		"machine":                   {0, unset, 0, 8192, 4096},
		"container above machine":   {0, unset, 16384, 8192, 4096},
		"tiny container":            {0, unset, 200, 8192, 128},
		"GOMEMLIMIT":                {0, 700, 1024, 8192, 700},
		"flag":                      {300, unset, 1024, 8192, 300},
		"GOMEMLIMIT below the flag": {600, 400, 1024, 8192, 400},
		"flag above the container":  {2048, unset, 1024, 8192, 768},
		"nothing is known":          {0, unset, 0, 0, 2048},
		"only the flag is known":    {9000, unset, 0, 0, 9000},
	} {
		goLimit := tt.goLimit * mib
		if tt.goLimit == unset {
			goLimit = math.MaxInt64
		}
		if got := derive(tt.flag*mib, goLimit, tt.container*mib, tt.machine*mib); got.Bytes != tt.want*mib {
			t.Errorf("%s: %d MiB from %s, want %d", name, got.Bytes/mib, got.Source, tt.want)
		}
	}
}

// The heap is a fixed part and caches that are always full, with a collection per measurement.
func TestCachesGiveWayBeforeCommandsAreRefused(t *testing.T) {
	t.Parallel()
	const bytes = 1000 * mib
	b := NewBudget(bytes, slog.New(slog.DiscardHandler))
	now, cycle := time.Unix(1, 0), uint64(0)
	for _, tt := range []struct {
		fixed            uint64 // MiB
		refused          bool
		minimum, maximum float64 // pressure
	}{
		{100, false, 0, 0},
		{500, false, 0.5, 0.8},
		{100, false, 0, 0},
		{700, false, 1, 1}, // with the caches it is over the line at first
		{850, true, 1, 1},
		{100, false, 0, 0},
	} {
		refused := false
		for range 100 {
			now, cycle = now.Add(250*time.Millisecond), cycle+1
			refused = b.adjust(now, tt.fixed*mib+uint64(b.IdleBytes()+b.UnflushedBytes()), cycle) >= bytes || refused
		}
		if p := b.Pressure(); refused != tt.refused || p < tt.minimum || p > tt.maximum {
			t.Errorf("beside %d MiB: refused %v, pressure %.2f", tt.fixed, refused, p)
		}
	}
	if used := b.adjust(now, bytes, cycle+1); used < bytes {
		t.Error("a heap as large as the budget does not refuse at once")
	}
}
