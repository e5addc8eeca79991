package raftlog

import (
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS syncs the directory before and after pebble creates a marker, the empty file whose name points to
// the current MANIFEST. pebble creates the MANIFEST, creates its marker and removes the previous marker, and only
// then syncs the directory. If a file system stores these changes in another order, a power cut can leave a
// marker without its MANIFEST, or no marker.
type markerFS struct{ vfs.FS }

// Create implements vfs.FS.
func (m markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if !strings.HasPrefix(m.PathBase(name), "marker.manifest.") {
		return m.FS.Create(name, category)
	}
	if err := m.syncDirOf(name); err != nil {
		return nil, err
	}
	f, err := m.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	if err := m.syncDirOf(name); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Unwrap implements vfs.FS.
func (m markerFS) Unwrap() vfs.FS { return m.FS }

func (m markerFS) syncDirOf(name string) error {
	dir, err := m.OpenDir(m.PathDir(name))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
