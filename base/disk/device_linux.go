package disk

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// countersOf returns the counters of the block device that holds a directory. It fails if the file system has no single
// device, as with NFS, ZFS, Btrfs or a container's own files.
func countersOf(dir string) (c Counters, _ error) {
	var stat unix.Stat_t
	if err := unix.Stat(dir, &stat); err != nil {
		return c, err
	}
	device := fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev))
	name, err := os.Readlink(device)
	if err != nil {
		return c, err
	}
	text, err := os.ReadFile(filepath.Join(device, "stat"))
	if err != nil {
		return c, err
	}
	return parseCounters(filepath.Base(name), string(text))
}

// parseCounters reads the fields that Documentation/block/stat.rst of Linux describes.
func parseCounters(device, text string) (Counters, error) {
	const sectorBytes = 512
	var unused, sectorsRead, sectorsWritten uint64
	var busyMS, queuedMS int64
	c := Counters{Device: device}
	_, err := fmt.Sscan(text, &c.Reads, &unused, &sectorsRead, &unused, &c.Writes, &unused, &sectorsWritten, &unused, &unused, &busyMS, &queuedMS)
	c.BytesRead = sectorsRead * sectorBytes
	c.BytesWritten = sectorsWritten * sectorBytes
	c.Busy = time.Duration(busyMS) * time.Millisecond
	c.Queued = time.Duration(queuedMS) * time.Millisecond
	return c, err
}
