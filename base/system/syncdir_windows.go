package system

import "os"

// SyncDir only checks that the directory exists, because Windows has no documented way to sync one. A power cut can
// therefore undo the latest renames, which is one reason why Windows is for development only.
func SyncDir(dir string) error {
	_, err := os.Stat(dir)
	return err
}
