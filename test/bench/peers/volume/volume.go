// Package volume mounts disk images through loop devices, optionally behind an emulated network volume, and counts
// their operations. It needs root, FUSE, and the tools of util-linux and e2fsprogs.
package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"writ/internal/tools/process"
)

const (
	// imageSize is the capacity of every volume. An image is sparse, so it takes only the space of its files.
	imageSize = "200G"
	blockSize = 4096
	// sectorSize is the unit in which the kernel counts a device's bytes.
	sectorSize = 512
)

// Limits describe a network volume. The zero value stands for the local disk.
type Limits struct {
	// IOPS is the number of operations per second. One operation carries up to 256 KiB.
	IOPS int
	// MiBPerSecond is the bandwidth.
	MiBPerSecond int
	// Latency is the least time of an operation. FUSE and the system's timers add to it.
	Latency time.Duration
}

// Local reports whether nothing is emulated.
func (l Limits) Local() bool { return l.IOPS == 0 }

// Volume is a mounted file system.
type Volume struct {
	// Dir is the mount point.
	Dir string

	scratch  string
	device   string
	mounted  bool
	emulator *process.Process
}

// Format creates an image with an empty file system.
func Format(ctx context.Context, image string) error {
	// Without lazy initialization, the kernel writes nothing to the volume on its own.
	return run(ctx, "mkfs.ext4", "-q", "-F", "-b", strconv.Itoa(blockSize), "-N", "50000", "-J", "size=256",
		"-E", "lazy_itable_init=0,lazy_journal_init=0", image, imageSize)
}

// Copy creates an image with the content of another.
func Copy(ctx context.Context, from, to string) error {
	return errors.Join(run(ctx, "cp", "--sparse=always", from, to), run(ctx, "sync", to))
}

// Edit mounts an image, so that writes change it. The directory scratch belongs to the volume until it is closed.
func Edit(ctx context.Context, image, scratch string) (*Volume, error) {
	return open(ctx, scratch, func(*Volume) (string, error) { return image, nil })
}

// Clone mounts a copy of an image, which ends with the volume. The command emulator must call [Emulate] with the
// arguments that follow it.
func Clone(ctx context.Context, image, scratch string, limits Limits, emulator []string) (*Volume, error) {
	return open(ctx, scratch, func(v *Volume) (string, error) {
		if !limits.Local() {
			return v.emulate(ctx, image, limits, emulator)
		}
		file := filepath.Join(scratch, "copy")
		return file, Copy(ctx, image, file)
	})
}

// open attaches a loop device to the file that backing returns, and mounts it.
func open(ctx context.Context, scratch string, backing func(*Volume) (string, error)) (_ *Volume, err error) {
	v := &Volume{Dir: filepath.Join(scratch, "mount"), scratch: scratch}
	defer func() {
		if err != nil {
			err = errors.Join(err, v.Close())
		}
	}()
	if err := os.MkdirAll(v.Dir, 0o755); err != nil {
		return nil, err
	}
	file, err := backing(v)
	if err != nil {
		return nil, err
	}
	device, err := process.Run(context.WithoutCancel(ctx), process.Command{Args: []string{
		"losetup", "--find", "--show", "--direct-io=on", "--sector-size", strconv.Itoa(blockSize), file,
	}})
	if err != nil {
		return nil, err
	}
	v.device = strings.TrimSpace(device)
	return v, v.mount()
}

// emulate starts the emulator, and returns the file that it serves.
func (v *Volume) emulate(ctx context.Context, image string, limits Limits, emulator []string) (string, error) {
	if err := os.Mkdir(v.fuseDir(), 0o700); err != nil {
		return "", err
	}
	err := preload(ctx, image)
	if err != nil {
		return "", err
	}
	args := append(slices.Clip(emulator), image, filepath.Join(v.scratch, "changes"), v.fuseDir(),
		strconv.Itoa(limits.IOPS), strconv.Itoa(limits.MiBPerSecond), limits.Latency.String())
	if v.emulator, err = process.Start(process.Command{Args: args, Log: filepath.Join(v.scratch, "log")}); err != nil {
		return "", err
	}
	file := filepath.Join(v.fuseDir(), diskName)
	return file, v.emulator.Await(ctx, 10*time.Millisecond, func(context.Context) error {
		_, err := os.Stat(file)
		return err
	})
}

func (v *Volume) fuseDir() string { return filepath.Join(v.scratch, "fuse") }

// preload reads an image into the machine's page cache, so that the real disk has no part in a measurement.
func preload(ctx context.Context, image string) error {
	f, err := os.Open(image)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	buffer := make([]byte, 1<<20)
	for at := int64(0); ctx.Err() == nil; at += int64(len(buffer)) {
		at, err = f.Seek(at, unix.SEEK_DATA)
		if err == nil {
			_, err = f.ReadAt(buffer, at)
		}
		if errors.Is(err, syscall.ENXIO) || errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

func (v *Volume) mount() error {
	if err := syscall.Mount(v.device, v.Dir, "ext4", syscall.MS_NOATIME, ""); err != nil {
		return fmt.Errorf("mount %s: %w", v.device, err)
	}
	v.mounted = true
	return nil
}

// unmount waits for the children of a killed server, which may still hold its files.
func (v *Volume) unmount() error {
	err := syscall.Unmount(v.Dir, 0)
	for began := time.Now(); errors.Is(err, syscall.EBUSY) && time.Since(began) < time.Minute; {
		<-time.After(10 * time.Millisecond)
		err = syscall.Unmount(v.Dir, 0)
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", v.Dir, err)
	}
	v.mounted = false
	return nil
}

// Uncache drops the volume's files from the page cache, as a reboot would. No file may be open.
func (v *Volume) Uncache() error {
	if err := v.unmount(); err != nil {
		return err
	}
	return v.mount()
}

// Trim removes the blocks of deleted files from an image that is being edited.
func (v *Volume) Trim(ctx context.Context) error {
	return errors.Join(run(ctx, "sync", "--file-system", v.Dir), run(ctx, "fstrim", v.Dir))
}

// Close unmounts the volume, and removes its scratch directory.
func (v *Volume) Close() error {
	if v.mounted {
		if err := v.unmount(); err != nil {
			return err
		}
	}
	var errs []error
	if v.device != "" {
		errs = append(errs, run(context.Background(), "losetup", "--detach", v.device))
	}
	if v.emulator != nil {
		errs = append(errs, syscall.Unmount(v.fuseDir(), syscall.MNT_DETACH))
		v.emulator.Kill()
	}
	return errors.Join(append(errs, os.RemoveAll(v.scratch))...)
}

// Work is what a volume has done, as iostat counts it.
type Work struct {
	Reads, Writes           float64
	BytesRead, BytesWritten float64
}

// Plus returns w + factor × other.
func (w Work) Plus(factor float64, other Work) Work {
	return Work{
		Reads:        w.Reads + factor*other.Reads,
		Writes:       w.Writes + factor*other.Writes,
		BytesRead:    w.BytesRead + factor*other.BytesRead,
		BytesWritten: w.BytesWritten + factor*other.BytesWritten,
	}
}

// Work returns the counters of the volume's device. Only their differences have a meaning.
func (v *Volume) Work() (w Work, _ error) {
	text, err := os.ReadFile(filepath.Join("/sys/block", filepath.Base(v.device), "stat"))
	if err != nil {
		return w, err
	}
	var unused float64
	_, err = fmt.Sscan(string(text), &w.Reads, &unused, &w.BytesRead, &unused, &w.Writes, &unused, &w.BytesWritten)
	w.BytesRead *= sectorSize
	w.BytesWritten *= sectorSize
	return w, err
}

func run(ctx context.Context, args ...string) error {
	_, err := process.Run(ctx, process.Command{Args: args})
	return err
}
