package syncutil

// This file saves short-lived goroutines the cost of growing their stacks.

// GrowStack enlarges the stack of a new goroutine to 16 KiB. Go would otherwise double it several times in deep calls, and
// adjust every frame each time.
//
//go:noinline
func GrowStack() {
	var frame [10 << 10]byte
	keep(&frame[0])
}

//go:noinline
func keep(*byte) {}
