package main

import "runtime"

// changeGo changes the standard library in the directory src. The declarations that it adds are repeated in
// the test's process_test.go.
func (o *overlay) changeGo(src string) {
	o.declare(src+"/runtime", runtimeDeclarations)
	proc, timers, maps := src+"/runtime/proc.go", src+"/runtime/time.go", src+"/internal/runtime/maps"

	// Random numbers come from the seed: those of maps, math/rand, select, and timers that are due together.
	// Goroutine 1 makes the packages' maps. A new thread draws nothing, because the machine's load decides when one starts.
	o.replace(src+"/runtime/rand.go", `globalRand\.state\.Init\(\*seed\)`, "clear(seed[:]); $0")
	o.prepend(src+"/runtime/rand.go", "rand", "if simulation.running && (getg().bubble != nil || getg().goid == 1) { return simulatedRand() }")
	o.replace(src+"/runtime/rand.go", `mp\.cheaprand = uint32\(rand\(\)\)`, "mp.cheaprand = uint32(seed[0])")
	o.replace(src+"/runtime/rand.go", `mp\.cheaprand64 = rand\(\)`, "mp.cheaprand64 = seed[1]")
	o.replace(src+"/runtime/select.go", `j := cheaprandn\(`, "j := randn(")
	o.replace(timers, `t\.rand = cheaprand\(\)`, "t.rand = rand32()")

	// All pointers into the heap have the same hash, so that no map is ordered by address. A table that
	// is full of them could not be split, so tables grow instead.
	o.replace(src+"/runtime/malloc.go", `randomizeHeapBase = `, "$0 false &&")
	o.prepend(maps+"/runtime_alg.go", "AlgInit", "for i := range hashkey { hashkey[i] = uintptr(bootstrapRand()) }; return")
	o.prepend(maps+"/runtime_hash64.go", "r8", "if a := readUnaligned64(p) >> 36; a == 0xc || a == 0x4 { return 0 }")
	o.prepend(maps+"/runtime_hash64.go", "memHash64Fallback", "if a := k >> 36; a == 0xc || a == 0x4 { k = 0 }")
	o.replace(maps+"/table.go", `^const maxTableCapacity = 1024`, "const maxTableCapacity = 1 << 13")

	// The stack of a panic is sent to other nodes. Its arguments are addresses and stale words of any length.
	o.prepend(src+"/runtime/traceback.go", "printArgs", "if simulation.running && getg().writebuf != nil { return }")

	// A select starts its timers in the order of their channels, which must not be that of their addresses.
	o.replace(src+"/runtime/chan.go", `^\tbubble +\*synctestBubble$`, "$0; number uintptr")
	o.replace(src+"/runtime/chan.go", `^\t\tc\.bubble = b$`, "$0; if simulation.channels > 0 { simulation.channels++; c.number = simulation.channels }")
	o.prepend(src+"/runtime/select.go", "(c *hchan) sortkey", "if c.number != 0 { return c.number }")

	// Only the test collects garbage, and the size of the heap is constant.
	o.prepend(src+"/runtime/mgc.go", "GC", "if getg().process != nil { return }")
	o.replace(src+"/runtime/metrics.go", `data\.compute\(&agg, &sample\.value\)`, "$0; if simulation.running { sample.value.scalar = 0 }")
	o.replace(src+"/runtime/stack.go", `uint32\(round2\(int32\(avg\)\)\)`, "max($0, simulation.stackSize)")

	// Real time has no influence: no preemption, no scavenger, and no starvation mode of mutexes.
	o.prepend(proc, "retake", "if simulation.running { return 0 }")
	o.prepend(src+"/runtime/mgcscavenge.go", "(s *scavengerState) wake", "if simulation.running { return }")
	o.prepend(src+"/runtime/sema.go", "internal_sync_nanotime", "if simulation.running { return 1 }")

	// Allocations preempt a goroutine instead, because gRPC spins until another one has seen a connection close.
	o.prepend(src+"/runtime/malloc.go", "newobject", "countAllocation()")
	o.replace(proc, `^\tmp\.waitlock = lock$`, "$0; gp.allocations = 0")

	// Virtual time advances while a goroutine waits for a mutex, whose holder may be waiting for a disk.
	o.replace(src+"/runtime/runtime2.go", `^var isIdleInSynctest = .*\{$`,
		"$0 waitReasonSyncMutexLock: true, waitReasonSyncRWMutexRLock: true, waitReasonSyncRWMutexLock: true,")

	// Goroutines and timers inherit a process. The goroutines of a frozen process neither start nor wake.
	o.replace(src+"/runtime/runtime2.go", `^\tbubble +\*synctestBubble$`, "$0; process *simulatedProcess; allocations uint32")
	o.replace(timers, `^\tisFake +bool`, "process *simulatedProcess; $0")
	o.replace(timers, `^\tt := new\(timeTimer\)$`, "$0; t.process = getg().process")
	o.replace(timers, `^\t\tgp\.bubble = bubble$`, "$0; gp.process = t.process")
	o.replace(timers, `^\t\tgp\.bubble = nil$`, "$0; gp.process = nil")
	o.replace(proc, `newg := newproc1\(fn, gp, pc, false, waitReasonZero\)`,
		"frozen := gp.process != nil && gp.process.frozen; newg := newproc1(fn, gp, pc, frozen, waitReasonSleep); "+
			"newg.process = gp.process; if frozen { gp.process.waiting.pushBack(newg); return }")
	o.replace(proc, `^\tmcall\(park_m\)$`, "$0; if gp.process != nil && gp.bubble != nil && reason.isIdleInSynctest() { awaitThaw() }")

	// The test sees each write, sync, rename and removal. Free space and CPU time are constant, and no space is set aside.
	o.declare(src+"/syscall", syscallDeclarations)
	calls := src + "/syscall/zsyscall_linux_" + runtime.GOARCH + ".go"
	o.prepend(calls, "write", "if diskHooks.write != nil { diskHooks.write(fd, -1, len(p)) }")
	o.prepend(calls, "pread", "if diskFails(fd, false) { return 0, EIO }")
	o.prepend(calls, "pwrite", "if diskFails(fd, true) { return 0, EIO }; if diskHooks.write != nil { diskHooks.write(fd, offset, len(p)) }")
	o.prepend(calls, "Renameat", "if diskHooks.unlink != nil { diskHooks.unlink(oldpath) }")
	o.prepend(calls, "unlinkat", "if diskHooks.unlink != nil { diskHooks.unlink(path) }")
	o.prepend(calls, "Statfs", "if diskHooks.write != nil { *buf = Statfs_t{Bsize: 4096, Blocks: 1 << 25, Bavail: 1 << 24}; return nil }")
	o.prepend(calls, "Getrusage", "if diskHooks.write != nil { return nil }")
	o.prepend(src+"/syscall/syscall_linux.go", "Syscall",
		"if diskHooks.sync != nil && (trap == SYS_FSYNC || trap == SYS_FDATASYNC) { if diskFails(int(a1), true) { return ^uintptr(0), 0, EIO }; diskHooks.sync(int(a1)); return 0, 0, 0 }")
	o.prepend(src+"/syscall/syscall_linux.go", "Syscall6", "if diskHooks.sync != nil && trap == SYS_FALLOCATE && a2 != 0 { return 0, 0, 0 }")
}

const runtimeDeclarations = `
type simulatedProcess struct {
	frozen  bool
	waiting gQueue
}

//go:linkname simulation
var simulation struct {
	running   bool
	stackSize uint32
	random    uint64
	channels  uintptr
	current   func() **simulatedProcess
	awaitThaw func()
	thaw      func(*simulatedProcess)
	runOthers func()
}

func init() {
	simulation.running = gogetenv("COMBINED_CHILD") != ""
	simulation.current = func() **simulatedProcess { return &getg().process }
	simulation.awaitThaw = awaitThaw
	simulation.thaw = func(p *simulatedProcess) {
		for p.frozen = false; !p.waiting.empty(); {
			goready(p.waiting.pop(), 0)
		}
	}
	simulation.runOthers = func() {
		for !runqempty(getg().m.p.ptr()) || !sched.runq.empty() || gcCleanups.needsWake() || fingStatus.Load()&(fingWait|fingWake) == fingWait|fingWake {
			Gosched()
		}
		getg().m.p.ptr().schedtick = 1
	}
}

func awaitThaw() {
	if gp := getg(); gp.process != nil && gp.process.frozen {
		gp.process.waiting.pushBack(gp)
		gopark(nil, nil, waitReasonSleep, traceBlockSleep, 1)
	}
}

// countAllocation yields if the goroutine has allocated a million objects without blocking.
func countAllocation() {
	if gp := getg(); gp.bubble != nil && gp == gp.m.curg && canPreemptM(gp.m) {
		if gp.allocations++; gp.allocations%(1<<20) == 0 {
			Gosched()
		}
	}
}

// simulatedRand is SplitMix64.
//
//go:nosplit
func simulatedRand() uint64 {
	simulation.random += 0x9e3779b97f4a7c15
	x := simulation.random
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}`

const syscallDeclarations = `
//go:linkname diskHooks
var diskHooks struct {
	write  func(fd int, offset int64, size int)
	sync   func(fd int)
	unlink func(path string)
	fails  func(fd int, writes bool) bool
}

func diskFails(fd int, writes bool) bool { return diskHooks.fails != nil && diskHooks.fails(fd, writes) }`
