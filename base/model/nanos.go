package model

import (
	"math"
	"time"
)

// Unix nanoseconds overflow in April 2262. The functions here saturate instead, because a time that wrapped
// around would lie in the past, and a timer that was meant never to fire would fire at once.

// Nanos converts a time to Unix nanoseconds, and saturates at the limits of int64.
func Nanos(at time.Time) int64 {
	switch {
	case at.Before(time.Unix(0, math.MinInt64)):
		return math.MinInt64
	case at.After(time.Unix(0, math.MaxInt64)):
		return math.MaxInt64
	}
	return at.UnixNano()
}

// AddNanos returns at plus span, and saturates at the largest int64. at must not be negative.
func AddNanos(at int64, span time.Duration) int64 {
	if sum := at + int64(span); span < 0 || sum >= at {
		return sum
	}
	return math.MaxInt64
}

// WindowSlices is the number of equal intervals into which a deduplication window is divided. Idempotency
// keys that expire in the same interval are removed together.
const WindowSlices = 24

// KeyExpiry returns logTime plus window, rounded up to a multiple of window/WindowSlices.
//
// The rounding limits the number of key generations, all of which the store must search for each new key. A
// key generation holds the idempotency keys that expire in the same interval. That interval's length is
// derived from the window with which the cluster was created, and never changes. Without the rounding, a
// window that is much longer than that one would spread its keys over thousands of generations.
func KeyExpiry(logTime int64, window time.Duration) int64 {
	end, slice := AddNanos(logTime, window), max(1, int64(window)/WindowSlices)
	if over := end % slice; over != 0 {
		return AddNanos(end, time.Duration(slice-over))
	}
	return end
}

// DueNanos converts a time to the due time of a timer. The result is at least 1, because 0 means that a timer has
// no due time.
func DueNanos(at time.Time) int64 { return max(1, Nanos(at)) }
