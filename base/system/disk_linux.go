//go:build !portable

package system

import (
	"cmp"
	"errors"
	"io"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// directAlignment is the alignment of buffers, offsets and sizes that satisfies O_DIRECT on all common devices.
const directAlignment = 4 << 10

// Disk reads a file by offset, and tells reads that wait for the disk from those that do not. It is safe for
// concurrent use, also with closing the file.
type Disk struct {
	file *os.File
	conn syscall.RawConn
	// blind is set once the file system has shown that it cannot tell what is cached.
	blind atomic.Bool
}

// NewDisk returns a Disk for an open file, and turns the file's readahead off.
func NewDisk(f *os.File) *Disk {
	conn, _ := f.SyscallConn() // fails only for a nil file
	d := &Disk{file: f, conn: conn}
	d.advise(0, 0, unix.FADV_RANDOM)
	return d
}

func (d *Disk) advise(at, size int64, advice int) {
	_ = d.conn.Control(func(fd uintptr) { _ = unix.Fadvise(int(fd), at, size, advice) }) // it is only advice
}

// ReadCached fills b if all of the data is in the page cache, and reports whether it has. If the file system
// cannot tell, as tmpfs cannot, ReadCached simply reads.
func (d *Disk) ReadCached(b []byte, at int64) bool {
	if d.blind.Load() {
		_, err := d.file.ReadAt(b, at)
		return err == nil
	}
	var n int
	var err error
	if d.conn.Control(func(fd uintptr) { n, err = unix.Preadv2(int(fd), [][]byte{b}, at, unix.RWF_NOWAIT) }) != nil {
		return false
	}
	if errors.Is(err, errors.ErrUnsupported) {
		d.blind.Store(true)
		return d.ReadCached(b, at)
	}
	return err == nil && n == len(b)
}

// Read fills b.
func (d *Disk) Read(b []byte, at int64) (err error) {
	closed := d.conn.Control(func(fd uintptr) { err = readAtLeast(fd, b, at, len(b)) })
	return cmp.Or(closed, err)
}

// ReadUncached is like Read, but neither adds to the page cache nor evicts from it. On a file system without
// direct I/O, it drops the range from the page cache afterwards.
func (d *Disk) ReadUncached(b []byte, at int64) error {
	if !d.blind.Load() && d.readDirect(b, at) {
		return nil
	}
	defer d.Evict(at, int64(len(b)))
	return d.Read(b, at)
}

// readDirect fills b with O_DIRECT, and reports whether it could. The flag belongs to a descriptor, so it opens one.
func (d *Disk) readDirect(b []byte, at int64) (ok bool) {
	skip := int(at % directAlignment)
	size := (skip + len(b) + directAlignment - 1) / directAlignment * directAlignment
	buffer := alignedBuffer(size)
	_ = d.conn.Control(func(fd uintptr) { // ok stays false if the file is closed
		direct, err := unix.Open("/proc/self/fd/"+strconv.Itoa(int(fd)), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			return
		}
		ok = readAtLeast(uintptr(direct), buffer, at-int64(skip), skip+len(b)) == nil
		_ = unix.Close(direct) // nothing was written
	})
	copy(b, buffer[skip:])
	return ok
}

func alignedBuffer(size int) []byte {
	buffer := make([]byte, size+directAlignment)
	return buffer[-uintptr(unsafe.Pointer(&buffer[0]))%directAlignment:][:size]
}

// HasUnreadableBlocks reports whether reading a file fails if it bypasses the page cache. Some versions of ext4 refuse to
// read the blocks of a failed write, until they are written again or the volume is remounted.
func HasUnreadableBlocks(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }() // nothing was written
	_ = f.Sync()                     // the reads would otherwise report the errors of earlier writes
	buffer := alignedBuffer(1 << 20)
	for err == nil {
		_, err = f.Read(buffer)
	}
	return errors.Is(err, unix.EIO)
}

// Evict advises the kernel to drop a range of a synced file from the page cache.
func (d *Disk) Evict(at, size int64) { d.advise(at, size, unix.FADV_DONTNEED) }

// readAtLeast reads into b until it has the given number of bytes.
func readAtLeast(fd uintptr, b []byte, at int64, least int) error {
	for done := 0; done < least; {
		n, err := unix.Pread(int(fd), b[done:], at+int64(done))
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return os.NewSyscallError("pread", err)
		case n == 0:
			return io.ErrUnexpectedEOF
		default:
			done += n
		}
	}
	return nil
}
