package codec

import "math"

// GenerationOf returns the key generation for an idempotency key that expires at the given log time. The
// width is the span of log time that each generation covers.
func GenerationOf(expiresAt, width int64) uint64 {
	if expiresAt <= 0 {
		return 0
	}
	n := uint64(expiresAt) / uint64(width)
	if uint64(expiresAt)%uint64(width) > 0 {
		n++
	}
	return n
}

// GenerationEnd returns the log time at which generation n ends.
func GenerationEnd(n uint64, width int64) int64 {
	if n > uint64(math.MaxInt64/width) {
		return math.MaxInt64
	}
	return int64(n) * width
}
