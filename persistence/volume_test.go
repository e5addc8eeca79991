package persistence_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"writ/persistence/internal/layout"
)

// volume imitates a disk whose page cache holds only the latest reads, and counts the operations on it.
type volume struct {
	// reads counts operations of up to 256 KiB, as a network volume does.
	reads, readBytes atomic.Int64
	// onRead, if it is set, is called before each read that waits for the disk.
	onRead atomic.Pointer[func()]
	// broken makes all reads fail.
	broken atomic.Bool
}

const cachedReads = 512

// cachingDisk is one file on a volume.
type cachingDisk struct {
	layout.Disk
	volume *volume

	mu     sync.Mutex
	cached [][2]int64 // start and end, oldest first
}

func (v *volume) wrap(d layout.Disk) layout.Disk { return &cachingDisk{Disk: d, volume: v} }

func (d *cachingDisk) ReadCached(b []byte, at int64) bool {
	d.mu.Lock()
	cached := slices.ContainsFunc(d.cached, func(r [2]int64) bool { return r[0] <= at && at+int64(len(b)) <= r[1] })
	d.mu.Unlock()
	return cached && !d.volume.broken.Load() && d.Disk.Read(b, at) == nil
}

func (d *cachingDisk) Read(b []byte, at int64) error {
	err := d.ReadUncached(b, at)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cached = append(d.cached[max(0, len(d.cached)+1-cachedReads):], [2]int64{at, at + int64(len(b))})
	return err
}

func (d *cachingDisk) ReadUncached(b []byte, at int64) error {
	if onRead := d.volume.onRead.Load(); onRead != nil {
		(*onRead)()
	}
	d.volume.reads.Add(int64(len(b)-1)>>18 + 1)
	d.volume.readBytes.Add(int64(len(b)))
	if d.volume.broken.Load() {
		return syscall.EIO
	}
	return d.Disk.Read(b, at)
}

// count returns the operations that some work makes.
func (v *volume) count(work func()) int64 {
	before := v.reads.Load()
	work()
	return v.reads.Load() - before
}
