package system

import "os"

// DistrustCache drops a file that nobody has mapped from the page cache. Call it before using a file to which a write may
// have failed, also in an earlier process. Linux keeps the pages of such a write, although the disk lacks them, and some
// versions of ext4 lose every later write to them without an error.
func DistrustCache(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	// Only clean pages can be dropped. An error is about earlier writes, on which nobody has relied.
	_ = SyncAndEvict(f)
	return f.Close()
}
