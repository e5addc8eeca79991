package system

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// This file creates files and directories so that they survive a power loss. A name that was created or renamed is
// durable only after its parent directory has been synced.

// MkdirAllSynced is like os.MkdirAll, but also syncs the parent of each directory that it creates.
func MkdirAllSynced(path string, mode fs.FileMode) error {
	path = filepath.Clean(path)
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	parent := filepath.Dir(path)
	if parent != path {
		if err := MkdirAllSynced(parent, mode); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// TempSuffix is the suffix of the temporary file that [ReplaceSynced] writes. If a crash leaves that file behind,
// the next Replace of the same path overwrites it.
const TempSuffix = ".unfinished"

// ReplaceSynced atomically replaces or creates a file with what fill writes. After a crash the file has its
// old or its new content in full. Concurrent calls must use different paths.
func ReplaceSynced(path string, mode fs.FileMode, fill func(io.Writer) error) error {
	f, err := os.OpenFile(path+TempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // if this fails, the next call overwrites the file
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteFileSynced is [ReplaceSynced] with the given content.
func WriteFileSynced(path string, data []byte, mode fs.FileMode) error {
	return ReplaceSynced(path, mode, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}
