package shardfile

import (
	"cmp"

	"writ/persistence/internal/layout"
)

const (
	// pauseBytes is the number of bytes that a pacedDisk reads between two pauses. It also limits each read, so that
	// the reads and writes of commands never wait for a long one.
	pauseBytes = 256 << 10
	// pageAlignment is the unit in which disks are read.
	pageAlignment = 4 << 10
)

// pacedDisk reads a whole file in steps, and pauses between them.
type pacedDisk struct {
	layout.Disk
	pause func() error
	read  int
	// stopped is the error with which a pause has ended the work, or nil.
	stopped error
}

// pace must be called before each read.
func (d *pacedDisk) pace(bytes int) error {
	d.read += bytes
	if d.read >= pauseBytes && d.stopped == nil {
		d.read = 0
		d.stopped = d.pause()
	}
	return d.stopped
}

// ReadUncached reads a part of an extent.
func (d *pacedDisk) ReadUncached(b []byte, at int64) error {
	for len(b) > 0 {
		n := min(len(b), pauseBytes-int(at%pageAlignment))
		if err := d.pace(n); err != nil {
			return err
		}
		if err := d.Disk.ReadUncached(b[:n], at); err != nil {
			return err
		}
		b = b[n:]
		at += int64(n)
	}
	return nil
}

// explain returns why a check has failed, so that one which was stopped does not report corruption.
func (d *pacedDisk) explain(err error) error { return cmp.Or(d.stopped, err) }
