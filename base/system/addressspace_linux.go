package system

import (
	"fmt"
	"math"
	"math/bits"
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ampleAddressSpace is a size at which no node can run out of address space.
const ampleAddressSpace uint64 = 1 << 45

// FreeAddressSpace returns how many more bytes this process can map, or [math.MaxInt64] if there is no need to count.
// Some kernels for arm64 give a process only 512 GiB, and "ulimit -v" can set any limit.
func FreeAddressSpace() int64 {
	size := addressSpace()
	if size >= ampleAddressSpace {
		return math.MaxInt64
	}
	var pages int64
	text, _ := os.ReadFile("/proc/self/statm") // without it, nothing counts as used
	_, _ = fmt.Sscan(string(text), &pages)
	return max(0, int64(size)-pages*int64(os.Getpagesize()))
}

var addressSpace = sync.OnceValue(func() uint64 { //nolint:gochecknoglobals // a process has one address space
	limit := unix.Rlimit{Cur: unix.RLIM_INFINITY}
	_ = unix.Getrlimit(unix.RLIMIT_AS, &limit) // fails only for wrong arguments
	return min(limit.Cur, addressRange())
})

// addressRange returns the size of the addresses that the kernel supports, at least up to ampleAddressSpace. It asks for
// a page at that address. A kernel with a smaller range chooses one near its end instead.
func addressRange() uint64 {
	hint := ampleAddressSpace
	page, err := unix.MmapPtr(-1, 0, unsafe.Add(nil, hint), 1, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return ampleAddressSpace
	}
	_ = unix.MunmapPtr(page, 1) // fails only for wrong arguments
	return 1 << bits.Len64(uint64(uintptr(page)))
}
