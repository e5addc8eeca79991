package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"writ/base/system"
)

func readIdentity(path string) (identityRecord, error) {
	var r identityRecord
	b, err := os.ReadFile(path)
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(b, &r); err != nil {
		return r, fmt.Errorf("%s is damaged (%w): restore it from a copy, or clear its directory to let the node join again", path, err)
	}
	switch {
	case r.Format != identityFormat:
		return r, fmt.Errorf("%s has format %d and this program reads %d", path, r.Format, identityFormat)
	case r.Name == "" || r.Incarnation == "":
		return r, fmt.Errorf("%s is damaged (no name or incarnation): restore it from a copy, or clear its directory to let the node join again", path)
	}
	return r, nil
}

// write replaces the identity file atomically. The caller must hold id.mu, unless id is not shared yet.
func (id *Identity) write(r identityRecord) error {
	b, err := encodeIdentity(r)
	if err != nil {
		return err
	}
	if err := id.injectFault("before write"); err != nil {
		return err
	}
	if err := system.WriteFileSynced(filepath.Join(id.dir, identityFile), b, 0o640); err != nil {
		return dirError(id.dir, fmt.Errorf("write %s: %w", identityFile, err))
	}
	if err := id.injectFault("after write"); err != nil {
		return err
	}
	id.record = r
	return nil
}

func (id *Identity) injectFault(step string) error {
	if id.fault == nil {
		return nil
	}
	return id.fault(step)
}

func encodeIdentity(r identityRecord) ([]byte, error) {
	b, err := json.MarshalIndent(r, "", "  ")
	return append(b, '\n'), err
}

// dirError describes a problem with a data directory, and how to fix it, in one line.
func dirError(dir string, err error) error {
	uid := os.Getuid() // -1 on Windows
	switch {
	case errors.Is(err, fs.ErrPermission) && uid >= 0:
		return fmt.Errorf("data directory %s cannot be written by user id %d: chown -R %d %s, or give another directory: %w", dir, uid, uid, dir, err)
	case errors.Is(err, system.ErrReadOnly):
		return fmt.Errorf("data directory %s is on a read-only file system: mount it for writing, or give another directory: %w", dir, err)
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
		return fmt.Errorf("data directory %s is not a directory: give another path: %w", dir, err)
	case uid < 0:
		return fmt.Errorf("data directory %s cannot be used: %w", dir, err)
	}
	return fmt.Errorf("data directory %s cannot be used by user id %d: %w", dir, uid, err)
}
