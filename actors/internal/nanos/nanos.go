// Package nanos does arithmetic on times in Unix nanoseconds, without overflow.
package nanos

import (
	"math"
	"time"
)

// Times are kept as nanoseconds since 1970, which end in April 2262. A time beyond
// that stands at the end: one that wrapped would lie in the past, and what was
// meant for never would happen now.

// Of is a wall clock time in Unix nanoseconds.
func Of(at time.Time) int64 {
	switch {
	case at.Before(time.Unix(0, math.MinInt64)):
		return math.MinInt64
	case at.After(time.Unix(0, math.MaxInt64)):
		return math.MaxInt64
	}
	return at.UnixNano()
}

// Add is a time, not negative, and a span after it.
func Add(at int64, span time.Duration) int64 {
	if sum := at + int64(span); span < 0 || sum >= at {
		return sum
	}
	return math.MaxInt64
}

// WindowSlices is the number of slices of a window whose keys are forgotten
// together.
const WindowSlices = 24

// Expiry is the end of the slice in which a window ends. The store's own slices are
// as narrow as the window was when the cluster began: under a window that has grown
// a thousandfold since then, keys that expired each at its own time would lie in
// thousands of them, each with a filter that every new key is looked up in.
func Expiry(logTime int64, window time.Duration) int64 {
	end, slice := Add(logTime, window), max(1, int64(window)/WindowSlices)
	if over := end % slice; over != 0 {
		return Add(end, time.Duration(slice-over))
	}
	return end
}

// Due is a time as timers have it: 0 is none.
func Due(at time.Time) int64 { return max(1, Of(at)) }
