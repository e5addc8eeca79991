package persistence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"writ/internal/fault"
	"writ/internal/platform/durable"
	"writ/internal/platform/system"
	recordv1 "writ/proto/writ/record/v1"
)

// CopyFile writes a copy of the file, as of the last flush, under a new name
// into dir, and returns its path and its meta. The copy is complete and on disk.
// It is the caller's to remove. The file's pages are pinned for the time of
// copying only, so stream from the copy, however slow the receiver.
//
// The copy is checked: bytes are copied without a look at them, and the receiver of a
// damaged file would refuse it again and again, while its sender knew of nothing.
func (s *Store) CopyFile(dir string) (path string, meta *recordv1.ShardMeta, err error) {
	path, err = s.copyFile(dir)
	if err == nil {
		if meta, err = Verify(path, s.cfg); err != nil {
			err = errors.Join(err, os.Remove(path))
		}
	}
	if damage, ok := errors.AsType[*Damage](err); ok {
		damage.Path = s.cfg.Path
	}
	if err != nil {
		return "", nil, fmt.Errorf("copy shard file: %w", s.noticed(err))
	}
	return path, meta, nil
}

// copyChunk is how much of a copy is in the page cache at a time.
const copyChunk = 16 << 20

func (s *Store) copyFile(dir string) (path string, err error) {
	f, err := os.CreateTemp(dir, "shard-*.copy")
	if err != nil {
		return "", err
	}
	err = s.scanned(context.Background(), func(c *scan) error {
		from, err := c.pin(nil)
		if err != nil {
			return err
		}
		buf := make([]byte, min(from.size, 1<<20))
		for at := int64(0); at < from.size; at += int64(len(buf)) {
			buf = buf[:min(int64(len(buf)), from.size-at)]
			if _, err := from.ReadAt(buf, at); err != nil {
				return cmp.Or[error](from.stopped, &Damage{Path: s.cfg.Path, What: "cannot be read", Err: err})
			}
			if _, err := f.WriteAt(buf, at); err != nil {
				return err
			}
			if at > 0 && at%copyChunk == 0 {
				if err := system.SyncAndEvict(f); err != nil {
					return err
				}
			}
		}
		return f.Truncate(from.size) // an earlier attempt may have copied more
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

// Replace swaps a received snapshot file in: it is verified, stamped with this
// replica's generation, made durable, and takes the place of the shard file by
// one rename, so that content and index change as one. Everything applied before
// and not flushed is dropped. The path must be in the file system of the shard
// file; the file is gone afterwards. On a *[Damage] of the received file, and
// other errors before the rename, the store is as it was.
//
// It belongs to the state machine's goroutine, and waits for a flush on its way
// and for readers of the old file.
func (s *Store) Replace(path string) error {
	if err := s.inFlusher(func() error { return s.replaceFile(path) }); err != nil {
		return fmt.Errorf("replace shard file: %w", err)
	}
	return nil
}

// replaceFile runs in the flusher, so no flush is on its way.
func (s *Store) replaceFile(path string) error {
	want := s.cfg
	want.QuickOpen = 0
	file, c, err := openFile(path, want, false)
	if err != nil {
		return err
	}
	if err = guard(path, func() error { return stamp(file, c.head, s.cfg.Generation) }); err == nil {
		err = fault.Point(fault.Restore)
	}
	if err != nil {
		return errors.Join(err, guard(path, file.close))
	}
	s.endCompaction(errors.New("the shard file was replaced by a snapshot"))
	return s.swap(path, file, func() { _ = fault.Point(fault.Restored) }, func() { s.adopt(file, c) })
}

// stamp makes a received file this replica's.
func stamp(file *shardFile, head *recordv1.ShardMeta, generation uint64) error {
	head.ReplicaGeneration = generation
	file.db.NoFreelistSync = !file.packed
	return file.db.Update(func(tx *bolt.Tx) error { return putHead(tx, head) })
}

// swap renames a file into the shard file's place, calls adopt under the lock, and closes the old
// file. Once the rename has happened the old file is gone, so an error after it ends the store.
func (s *Store) swap(path string, file *shardFile, renamed, adopt func()) error {
	old := s.file
	if err := os.Rename(path, s.cfg.Path); err != nil {
		return errors.Join(err, guard(path, file.close))
	}
	renamed()
	err := durable.SyncDir(filepath.Dir(s.cfg.Path))
	s.mu.Lock()
	adopt()
	s.tell()
	if err != nil {
		s.fail(err)
		err = s.state.failure
	}
	s.mu.Unlock()
	return errors.Join(err, guard(s.cfg.Path, old.close))
}
