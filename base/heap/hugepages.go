package heap

import (
	"runtime"
	"runtime/debug"
	"sync"
)

const (
	// hugeShare is the divisor that limits huge pages to a part of the memory limit.
	hugeShare = 16
	// minHuge is the smallest part of the heap for which huge pages are worth their reserve.
	minHuge = 64 << 20
)

var hugeOnce sync.Once //nolint:gochecknoglobals // a process has one heap

// UseHugePages asks the kernel for huge pages at the bottom of the heap, through which a busy node cycles between two
// collections. That saves most misses of the CPU's cache of addresses. Call it after [SetLimit], and before [SetFloor]
// with the same argument. Only the first call in a process has an effect.
//
// The kernel fills a huge page at the first touch, also if Go counts most of it as released. So UseHugePages lowers Go's
// memory limit by their size.
func UseHugePages(floor uint64) {
	hugeOnce.Do(func() {
		limit, _ := goLimit()
		size := hugeBytes(floor, limit)
		if size > 0 && hugePagesOnRequest() {
			debug.SetMemoryLimit(int64(limit - markHuge(size)))
		}
	})
}

// markHuge asks for huge pages for the next bytes of the heap, and returns for how many it has succeeded.
//
// Go has no call for the address of its heap. But it leaves a new block untouched, and later reuses the lowest free
// addresses first. The blocks are small, because Go clears all of a block of which any part has been used before.
func markHuge(size uint64) (marked uint64) {
	const blockBytes = 4 << 20
	var blocks [][]byte
	for ; marked+blockBytes <= size; marked += blockBytes {
		block := make([]byte, blockBytes)
		if requestHugePages(block) != nil {
			break
		}
		blocks = append(blocks, block)
	}
	runtime.KeepAlive(blocks)
	runtime.GC()
	return marked
}

// hugeBytes returns how much of the heap gets huge pages, which may be nothing.
func hugeBytes(floor, limit uint64) uint64 {
	const maxHuge = 256 << 20
	if size := min(2*floor, limit/hugeShare, maxHuge); size >= minHuge {
		return size
	}
	return 0
}
