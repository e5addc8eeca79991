package heap

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
	"unsafe"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestFloorStaysWithinLimits(t *testing.T) {
	t.Parallel()
	none := func() (uint64, error) { return 0, memlimit.ErrNoLimit }
	for limit, want := range map[uint64]uint64{8 << 30: 128 << 20, 256 << 20: 64 << 20} {
		if got := within(128<<20, none, memlimit.Limit(limit)); got != want {
			t.Errorf("floor %d within %d, want %d", got, limit, want)
		}
	}
}

// The real collector aims at the floor while the heap is small. Buffers get only Go's own headroom, and pointers
// get more, up to three quarters of the limit.
func TestGoalFollowsTheHeap(t *testing.T) {
	t.Setenv("GOGC", "")
	debug.SetMemoryLimit(256 << 20)
	SetFloor(1 << 30)
	await := func(leastMiB, mostMiB uint64) {
		t.Helper()
		goal := []metrics.Sample{{Name: "/gc/heap/goal:bytes"}}
		for began := time.Now(); time.Since(began) < time.Minute; {
			runtime.GC()
			metrics.Read(goal)
			if mib := goal[0].Value.Uint64() >> 20; leastMiB <= mib && mib <= mostMiB {
				return
			}
		}
		t.Fatalf("the goal is %d bytes, want %d to %d MiB", goal[0].Value.Uint64(), leastMiB, mostMiB)
	}
	await(56, 65)
	buffer := make([]byte, 40<<20)
	await(80, 90)
	runtime.KeepAlive(buffer)
	pointers := make([]*byte, 40<<20/unsafe.Sizeof(new(byte)))
	await(155, 175)
	more := make([]*byte, 30<<20/unsafe.Sizeof(new(byte)))
	await(185, 200)
	runtime.KeepAlive(pointers)
	runtime.KeepAlive(more)
	await(56, 65)
}
