package volume

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

const (
	diskName = "disk"
	// operationSize is the most that one operation carries.
	operationSize = 256 << 10
	// burst is how much unused capacity a volume saves up.
	burst = 250 * time.Millisecond
)

// Emulate serves the file behind an emulated volume, until it is unmounted. It gets its arguments from [Clone]. It
// needs a process of its own, because a process that uses its own FUSE mount can deadlock.
func Emulate(args []string) error {
	if len(args) != 6 {
		return fmt.Errorf("the emulator needs six arguments, and got %q", args)
	}
	image, changes, dir := args[0], args[1], args[2]
	iops, iopsErr := strconv.Atoi(args[3])
	bandwidth, bandwidthErr := strconv.Atoi(args[4])
	latency, latencyErr := time.ParseDuration(args[5])
	blocks, err := openOverlay(image, changes)
	if err := errors.Join(iopsErr, bandwidthErr, latencyErr, err); err != nil {
		return err
	}
	d := &disk{blocks: blocks, throttle: throttle{limits: Limits{iops, bandwidth, latency}}}
	root := &fs.Inode{}
	forever := time.Hour
	server, err := fs.Mount(dir, root, &fs.Options{
		AttrTimeout: &forever, EntryTimeout: &forever,
		DirectMount: true, DisableXAttrs: true, MaxWrite: operationSize,
		// The loop device must be able to have many operations in flight.
		MaxBackground: 64, ExtraCapabilities: fuse.CAP_ASYNC_DIO,
		OnAdd: func(ctx context.Context) {
			root.AddChild(diskName, root.NewPersistentInode(ctx, d, fs.StableAttr{}), false)
		},
	})
	if err != nil {
		return err
	}
	server.Wait()
	return nil
}

// disk is a FUSE file whose operations take as long as those of a network volume.
type disk struct {
	fs.Inode
	blocks   *overlay
	throttle throttle
}

func (d *disk) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode = 0o600
	out.Size = uint64(d.blocks.size)
	return 0
}

func (d *disk) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PARALLEL_DIRECT_WRITES, 0
}

func (d *disk) Read(_ context.Context, _ fs.FileHandle, to []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	defer sleepUntil(d.throttle.admit(time.Now(), len(to)))
	return fuse.ReadResultData(to), fs.ToErrno(d.blocks.read(to, at))
}

func (d *disk) Write(_ context.Context, _ fs.FileHandle, data []byte, at int64) (uint32, syscall.Errno) {
	defer sleepUntil(d.throttle.admit(time.Now(), len(data)))
	return uint32(len(data)), fs.ToErrno(d.blocks.write(data, at))
}

// Fsync does nothing, because a network volume has made a write durable when it completes.
func (d *disk) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno { return 0 }

// sleepUntil blocks its thread, because Go's timers round short waits up to a millisecond.
func sleepUntil(t time.Time) {
	for left := time.Until(t); left > 0; left = time.Until(t) {
		wait := syscall.NsecToTimespec(int64(left))
		_ = syscall.Nanosleep(&wait, nil) // a signal interrupts it
	}
}

// throttle spends a volume's budgets of operations and bytes.
type throttle struct {
	limits Limits

	mu                sync.Mutex
	operations, bytes time.Time // up to when each budget is spent
}

// admit returns when an operation that arrives now completes.
func (t *throttle) admit(now time.Time, size int) time.Time {
	spend := func(spent *time.Time, cost time.Duration) time.Duration {
		*spent = now.Add(max(spent.Sub(now), -burst) + cost)
		return spent.Sub(now)
	}
	operations := (size + operationSize - 1) / operationSize
	t.mu.Lock()
	defer t.mu.Unlock()
	queued := max(0,
		spend(&t.operations, time.Duration(operations)*time.Second/time.Duration(t.limits.IOPS)),
		spend(&t.bytes, time.Duration(size)*time.Second/time.Duration(t.limits.MiBPerSecond<<20)))
	return now.Add(queued + t.limits.Latency)
}

// overlay is a copy-on-write view of an image. It makes a copy of any size at once, and keeps the image as it is.
type overlay struct {
	image, changes *os.File
	size           int64
	changed        []atomic.Uint64 // a bit for each block
}

func openOverlay(image, changes string) (_ *overlay, err error) {
	o := &overlay{}
	if o.image, err = os.Open(image); err != nil {
		return nil, err
	}
	info, err := o.image.Stat()
	if err != nil {
		return nil, err
	}
	o.size = info.Size()
	o.changed = make([]atomic.Uint64, o.size/blockSize/64+1)
	o.changes, err = os.Create(changes)
	return o, err
}

func (o *overlay) source(at int64) *os.File {
	if block := at / blockSize; o.changed[block/64].Load()&(1<<(block%64)) != 0 {
		return o.changes
	}
	return o.image
}

func (o *overlay) read(to []byte, at int64) error {
	for len(to) > 0 {
		from := o.source(at)
		n := int(blockSize - at%blockSize)
		for n < len(to) && o.source(at+int64(n)) == from {
			n += blockSize
		}
		n = min(n, len(to))
		if _, err := from.ReadAt(to[:n], at); err != nil {
			return err
		}
		to = to[n:]
		at += int64(n)
	}
	return nil
}

// write takes whole blocks, which are the sectors of the loop device.
func (o *overlay) write(data []byte, at int64) error {
	if at%blockSize != 0 || len(data)%blockSize != 0 {
		return syscall.EINVAL
	}
	if _, err := o.changes.WriteAt(data, at); err != nil {
		return err
	}
	for block := at / blockSize; block < (at+int64(len(data)))/blockSize; block++ {
		o.changed[block/64].Or(1 << (block % 64))
	}
	return nil
}
