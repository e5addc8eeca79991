package model_test

import (
	"math"
	"testing"
	"time"

	"writ/base/model"
)

func TestTimesDoNotWrap(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, c := range map[string]struct{ got, want int64 }{
		"now":                   {model.Nanos(now), now.UnixNano()},
		"the year 2500":         {model.Nanos(time.Date(2500, 1, 1, 0, 0, 0, 0, time.UTC)), math.MaxInt64},
		"the year 3000":         {model.Nanos(time.Date(3000, 1, 1, 0, 0, 0, 0, time.UTC)), math.MaxInt64},
		"the year 1500":         {model.Nanos(time.Date(1500, 1, 1, 0, 0, 0, 0, time.UTC)), math.MinInt64},
		"the longest span":      {model.Nanos(now.Add(math.MaxInt64)), math.MaxInt64},
		"the longest span back": {model.Nanos(now.Add(math.MinInt64)), now.UnixNano() + math.MinInt64},
		"the last time":         {model.Nanos(time.Unix(0, math.MaxInt64)), math.MaxInt64},
		"a span":                {model.AddNanos(5, 7), 12},
		"a span back":           {model.AddNanos(5, -7), -2},
		"a span over the end":   {model.AddNanos(5, math.MaxInt64), math.MaxInt64},
		"no span at the end":    {model.AddNanos(math.MaxInt64, 0), math.MaxInt64},
		"a timer's time":        {model.DueNanos(time.Time{}.Add(1)), 1},
	} {
		if c.got != c.want {
			t.Errorf("%s: %d, want %d", name, c.got, c.want)
		}
	}
}

// TestExpirySlices covers that keys of any window lie in few slices, and that none
// is forgotten early or much too late.
func TestExpirySlices(t *testing.T) {
	t.Parallel()
	for _, window := range []time.Duration{1, time.Second, time.Hour, 24*time.Hour + 1, 10 * 365 * 24 * time.Hour} {
		ends := map[int64]bool{}
		for i := range int64(1000) {
			now := 7 + int64(window)/1000*i
			end := model.KeyExpiry(now, window)
			if kept := end - now; kept < int64(window) || kept > int64(window)+int64(window)/model.WindowSlices {
				t.Errorf("window %v: kept for %v", window, time.Duration(kept))
			}
			ends[end] = true
		}
		if len(ends) > model.WindowSlices+2 {
			t.Errorf("window %v: %d slices", window, len(ends))
		}
	}
	if end := model.KeyExpiry(5, math.MaxInt64); end != math.MaxInt64 {
		t.Errorf("the longest window ends at %d", end)
	}
}
