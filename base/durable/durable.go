package durable

import (
	"cmp"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"writ/base/system"
)

// MkdirAll is like os.MkdirAll, but also syncs the parent of each directory that it creates.
func MkdirAll(path string, mode fs.FileMode) error {
	path = filepath.Clean(path)
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return nil
	}
	parent := filepath.Dir(path)
	if parent != path {
		if err := MkdirAll(parent, mode); err != nil {
			return err
		}
	}
	if err := os.Mkdir(path, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// TempSuffix is the suffix of the temporary file that [Replace] writes. If a crash leaves that file behind,
// the next Replace of the same path overwrites it.
const TempSuffix = ".unfinished"

// Replace atomically replaces or creates a file with what fill writes. After a crash the file has its
// old or its new content in full. Concurrent calls must use different paths.
func Replace(path string, mode fs.FileMode, fill func(io.Writer) error) error {
	f, err := os.OpenFile(path+TempSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}
	if err = fill(f); err == nil {
		err = f.Sync()
	}
	if err = cmp.Or(err, f.Close()); err == nil {
		err = system.Rename(f.Name(), path)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // if this fails, the next call overwrites the file
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// WriteFile is [Replace] with the given content.
func WriteFile(path string, data []byte, mode fs.FileMode) error {
	return Replace(path, mode, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}
