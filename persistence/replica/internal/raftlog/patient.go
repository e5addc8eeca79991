package raftlog

import (
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"

	"writ/base/system"
)

// defaultFS returns the machine's file system.
func defaultFS() vfs.FS {
	if system.RenamesOpenFiles {
		return vfs.Default
	}
	return patientFS{vfs.Default}
}

// patientFS waits briefly while Windows refuses an operation because of another handle, such as a virus scanner's or
// that of prefillFile.fill. Otherwise one refused rename of a write-ahead log would end the store.
type patientFS struct{ vfs.FS }

// Rename implements vfs.FS.
func (p patientFS) Rename(before, name string) error {
	return system.WhileShared(func() error { return p.FS.Rename(before, name) })
}

// Remove implements vfs.FS.
func (p patientFS) Remove(name string) error {
	return system.WhileShared(func() error { return p.FS.Remove(name) })
}

// ReuseForWrite implements vfs.FS.
func (p patientFS) ReuseForWrite(before, name string, category vfs.DiskWriteCategory) (f vfs.File, err error) {
	if err := p.Rename(before, name); err != nil {
		return nil, err
	}
	err = system.WhileShared(func() (err error) {
		f, err = p.OpenReadWrite(name, category)
		return err
	})
	return f, err
}

// Lock implements vfs.FS. On Windows, pebble's lock is a handle that allows no other.
func (p patientFS) Lock(name string) (lock io.Closer, err error) {
	err = system.WhileShared(func() (err error) {
		lock, err = p.FS.Lock(name)
		return err
	})
	return lock, err
}

// Unwrap implements vfs.FS.
func (p patientFS) Unwrap() vfs.FS { return p.FS }
