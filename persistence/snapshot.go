package persistence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"writ/base/fault"
	"writ/base/system"
	"writ/persistence/internal/shardfile"
	recordv1 "writ/proto/writ/record/v1"
)

// CopyFile copies the shard file, as of the last flush, to a new file in dir. It returns the path and header
// of the synced copy, which the caller must remove. The space of the data that is being read cannot be reused, so the
// file grows. Making a copy keeps that time short, however slow the snapshot's receiver is.
//
// CopyFile verifies what it copies. Otherwise a receiver would refuse a corrupt file again and again, while
// the sender never learned of the corruption.
//
// The function "progress", unless it is nil, is told the size of the copy between its steps. An error ends the copy.
func (s *Store) CopyFile(ctx context.Context, dir string, progress func(written int64) error) (path string, meta *recordv1.ShardMeta, err error) {
	path, err = s.copyFile(ctx, dir, progress)
	if err == nil {
		if meta, err = shardfile.Verify(path, s.cfg.fileOptions(0, quickIf(true))); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}
	if corruption, ok := errors.AsType[*CorruptionError](err); ok {
		corruption.Path = s.cfg.Path
	}
	if err != nil {
		return "", nil, fmt.Errorf("copy shard file: %w", s.failIfCorrupt(err))
	}
	return path, meta, nil
}

// quickIf returns the value of Config.QuickOpen with which a file of any size is checked quickly, or else in full.
func quickIf(verified bool) int64 {
	if verified {
		return 1
	}
	return 0
}

func (c *contents) copyFile(ctx context.Context, dir string, progress func(int64) error) (string, error) {
	f, err := os.CreateTemp(dir, "copy-*"+TempSuffix)
	if err != nil {
		return "", err
	}
	err = c.scanned(ctx, func(s *scan) error {
		s.Pause = c.untilPinned(s, c.cfg.Yield())
		if progress != nil {
			s.Pause = reportingSize(f, progress, s.Pause)
		}
		return s.CopyFile(f)
	})
	if err == nil {
		err = fault.Point(fault.Snapshot)
	}
	if err == nil {
		err = system.SyncAndEvict(f)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// reportingSize returns a Pause that also reports the size of a file.
func reportingSize(f *os.File, report func(int64) error, pause Pause) Pause {
	return func() error { return cmp.Or(pause(), report(shardfile.Size(f.Name()))) }
}

// Replace installs a received snapshot file, which must be in the same file system as the shard file.
// It verifies the snapshot, writes this replica's generation into it, and renames it over the shard
// file, so that content and index change atomically. Unflushed changes are dropped. An error before
// the rename, including a *[CorruptionError] of the snapshot, leaves the store unchanged.
//
// Replace waits for a running flush and for the readers of the old file.
func (s *Store) Replace(path string) error { return s.replace(path, false) }

// ReplaceVerified is like Replace for a file that has just passed [Verify], and does not read all of it again.
func (s *Store) ReplaceVerified(path string) error { return s.replace(path, true) }

func (s *Store) replace(path string, verified bool) error {
	if err := s.flusher.do(func() error { return s.flusher.replaceFile(path, verified) }); err != nil {
		return fmt.Errorf("replace shard file: %w", err)
	}
	return nil
}

func (f *flusher) replaceFile(path string, verified bool) error {
	opened, err := shardfile.Open(path, f.cfg.fileOptions(0, quickIf(verified)))
	if err != nil {
		return err
	}
	opened.Verified = true
	opened.Summary.Header.ReplicaGeneration = f.cfg.Generation
	if err = opened.File.WriteHeader(opened.Summary.Header); err == nil {
		err = fault.Point(fault.Restore)
	}
	if err != nil {
		return errors.Join(err, opened.File.Close())
	}
	f.endCopy(errors.New("the shard file was replaced by a snapshot"))
	return f.swap(opened.File, func() { _ = fault.Point(fault.Restored) }, func(file *shardfile.File) {
		opened.File = file
		f.adopt(opened)
	})
}

// swap renames the given file over the shard file, and closes the old file. It calls the function "renamed"
// right after the rename, and then the function "adopt", with f.mu held, to start using the new file. An
// error in syncing the directory after the rename fails the store, because the old file is gone.
func (f *flusher) swap(file *shardfile.File, renamed func(), adopt func(*shardfile.File)) error {
	if f.cfg.closesFirst {
		return f.swapClosed(file, renamed, adopt)
	}
	old := f.file
	if err := file.Rename(f.cfg.Path); err != nil {
		return errors.Join(err, file.Close())
	}
	renamed()
	err := system.SyncDir(filepath.Dir(f.cfg.Path))
	f.mu.Lock()
	adopt(file)
	f.notify()
	if err != nil {
		f.fail(err)
		err = f.state.failure
	}
	f.mu.Unlock()
	return errors.Join(err, old.Close())
}

// swapClosed is like swap, but closes both files for the rename. Long reads start again, and all others wait. If the
// rename fails, the store goes on with the old file.
func (f *flusher) swapClosed(file *shardfile.File, renamed func(), adopt func(*shardfile.File)) error {
	f.file.EndScans()
	f.scans.Lock()
	defer f.scans.Unlock()
	f.mu.Lock()
	defer f.mu.Unlock()
	defer f.notify()
	refused := errors.Join(f.file.Close(), file.Close())
	if refused == nil {
		refused = file.Rename(f.cfg.Path)
	}
	if refused == nil {
		renamed()
	}
	opened, err := shardfile.Open(f.cfg.Path, f.cfg.fileOptions(f.cfg.Generation, quickIf(true)))
	switch {
	case err != nil:
	case refused != nil:
		f.file = opened.File
		return refused
	default:
		adopt(opened.File)
		err = system.SyncDir(filepath.Dir(f.cfg.Path))
	}
	if err != nil {
		f.fail(errors.Join(refused, err))
		return f.state.failure
	}
	return nil
}
