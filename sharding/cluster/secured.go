package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"writ/base/system"
)

// securedFile exists in a data directory that has run with tokens. It is no part of the identity file, from which
// version 0.13.0 would drop it during a rollback.
const securedFile = "secured"

// CheckOpen returns an error if a data directory has run with tokens. Without them, the node would show its data to
// everybody. CheckOpen changes nothing.
func CheckOpen(dir string) error {
	if _, err := os.Lstat(filepath.Join(dir, securedFile)); err != nil {
		return nil //nolint:nilerr // OpenIdentity explains a directory that cannot be read
	}
	return fmt.Errorf(`data directory %s has run with tokens, and this node has none: give --tokens (WRIT_TOKENS) again. `+
		`To serve its data to everybody instead, first run "writ security open --dir %[1]s"`, dir)
}

// NoteTokens records that the node runs with tokens.
func (id *Identity) NoteTokens() error {
	if CheckOpen(id.dir) != nil {
		return nil //nolint:nilerr // it is recorded already
	}
	const text = "This directory has run with tokens, so its node does not start without them.\n"
	if err := system.WriteFileSynced(filepath.Join(id.dir, securedFile), []byte(text), 0o640); err != nil {
		return dirError(id.dir, err)
	}
	return nil
}

// ForgetTokens lets the node start without tokens again.
func (id *Identity) ForgetTokens() error {
	if err := os.Remove(filepath.Join(id.dir, securedFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return dirError(id.dir, err)
	}
	return system.SyncDir(id.dir)
}
