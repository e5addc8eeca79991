package persistence

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	bolt "go.etcd.io/bbolt"

	"writ/internal/fault"
	"writ/internal/platform/durable"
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

func (s *Store) copyFile(dir string) (path string, err error) {
	tx, err := s.beginCopy()
	if err != nil {
		return "", err
	}
	f, err := os.CreateTemp(dir, "shard-*.copy")
	if err != nil {
		return "", errors.Join(err, tx.Rollback())
	}
	err = guard(s.cfg.Path, func() (err error) {
		defer func() { err = errors.Join(err, tx.Rollback()) }()
		_, err = tx.WriteTo(f)
		if trouble, ok := errors.AsType[*os.PathError](err); ok && trouble.Op == "read" || errors.Is(err, io.EOF) {
			return &Damage{Path: s.cfg.Path, What: "cannot be read", Err: err}
		}
		return err
	})
	if err == nil {
		err = fault.Point(fault.Snapshot)
	}
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// beginCopy begins a read transaction on the file.
func (s *Store) beginCopy() (*bolt.Tx, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.state.closed {
		return nil, ErrClosed
	}
	return s.db.Begin(false)
}

// replaceRequest asks the flusher to swap a file in.
type replaceRequest struct {
	path string
	done chan error // capacity 1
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
	r := &replaceRequest{path: path, done: make(chan error, 1)}
	select {
	case s.replace <- r:
	case <-s.done:
		return fmt.Errorf("replace shard file: %w", ErrClosed)
	}
	if err := <-r.done; err != nil {
		return fmt.Errorf("replace shard file: %w", err)
	}
	return nil
}

// replaceFile runs in the flusher, so no flush is on its way.
func (s *Store) replaceFile(path string) error {
	s.mu.RLock()
	err := s.usable()
	s.mu.RUnlock()
	if err != nil {
		return err
	}
	db, c, err := openFile(path, s.cfg, false)
	if err != nil {
		return err
	}
	if err = guard(path, func() error { return stamp(db, c.head, s.cfg.Generation) }); err != nil {
		return errors.Join(err, guard(path, db.Close))
	}
	if err := fault.Point(fault.Restore); err != nil {
		return errors.Join(err, guard(path, db.Close))
	}
	old, err := s.swap(path, db, c)
	if err != nil {
		return err
	}
	return guard(s.cfg.Path, old.Close)
}

// stamp makes a received file this replica's.
func stamp(db *bolt.DB, head *recordv1.ShardMeta, generation uint64) error {
	head.ReplicaGeneration = generation
	return db.Update(func(tx *bolt.Tx) error { return putHead(tx, head) })
}

// swap renames the file into place and takes over its content. Once the rename
// has happened the old file is gone, so an error after it ends the store.
func (s *Store) swap(path string, db *bolt.DB, c *content) (old *bolt.DB, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := os.Rename(path, s.cfg.Path); err != nil {
		return nil, errors.Join(err, guard(path, db.Close))
	}
	old = s.db
	s.adopt(db, c)
	s.tell()
	_ = fault.Point(fault.Restored)
	if err := durable.SyncDir(filepath.Dir(s.cfg.Path)); err != nil {
		s.fail(err)
		return nil, errors.Join(s.state.failure, guard(path, old.Close))
	}
	return old, nil
}
