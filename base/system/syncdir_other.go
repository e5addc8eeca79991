//go:build !windows

package system

import (
	"errors"
	"os"
)

// SyncDir makes the creation, renaming and removal of a directory's entries durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
