package objectstore

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"writ/base/system"
)

// directory is a Store in a local directory. The files that it creates are readable only by their owner.
type directory string

func (d directory) path(name string) string {
	return filepath.Join(string(d), filepath.FromSlash(name))
}

func (d directory) Put(_ context.Context, name string, fill func(io.Writer) error) error {
	path := d.path(name)
	if err := system.MkdirAllSynced(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return system.ReplaceSynced(path, 0o600, fill)
}

func (d directory) Get(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

func (d directory) List(context.Context) (all []Info, err error) {
	directories, err := os.ReadDir(string(d))
	if err != nil {
		return nil, unlessGone(err)
	}
	for _, sub := range directories {
		if !sub.IsDir() || sub.Name() == "lost+found" { // only root may read lost+found, which is at the top of a volume
			continue
		}
		files, err := os.ReadDir(d.path(sub.Name()))
		if unlessGone(err) != nil {
			return nil, err
		}
		for _, file := range files {
			if info, err := file.Info(); unlessGone(err) != nil {
				return nil, err
			} else if err == nil && !info.IsDir() {
				all = append(all, Info{sub.Name() + "/" + file.Name(), info.Size(), info.ModTime()})
			}
		}
	}
	return all, nil
}

func (d directory) Remove(_ context.Context, name string) error {
	err := system.Remove(d.path(name))
	_ = os.Remove(filepath.Dir(d.path(name))) // succeeds only if the directory is now empty
	return unlessGone(err)
}

func unlessGone(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}
