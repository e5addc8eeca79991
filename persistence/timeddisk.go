package persistence

import (
	"os"
	"time"

	"writ/persistence/internal/layout"
)

// timedDisk measures the reads that a command may wait for.
type timedDisk struct {
	layout.Disk
	took func(time.Duration)
}

// timedDisk returns the reader for an open shard file.
func (c Config) timedDisk(f *os.File) layout.Disk {
	if c.ReadTook == nil {
		return c.disk(f)
	}
	return &timedDisk{c.disk(f), c.ReadTook}
}

// ReadCached is timed too, because it waits on a file system that cannot tell what is cached.
func (d *timedDisk) ReadCached(b []byte, at int64) (ok bool) {
	d.measure(func() { ok = d.Disk.ReadCached(b, at) })
	return ok
}

func (d *timedDisk) Read(b []byte, at int64) (err error) {
	d.measure(func() { err = d.Disk.Read(b, at) })
	return err
}

//nolint:forbidigo // the time changes no data
func (d *timedDisk) measure(read func()) {
	began := time.Now()
	read()
	d.took(time.Since(began))
}
