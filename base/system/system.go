package system

import (
	"errors"
	"io"
	"os"
)

// Rename is like os.Rename, but on Windows it waits briefly while another handle has one of the files open.
func Rename(from, to string) error { return WhileShared(func() error { return os.Rename(from, to) }) }

// Remove is like os.Remove, but on Windows it waits briefly while another handle has the file open.
func Remove(path string) error { return WhileShared(func() error { return os.Remove(path) }) }

// RemoveAll is like os.RemoveAll, but on Windows it waits briefly while another handle has one of the files open.
func RemoveAll(path string) error { return WhileShared(func() error { return os.RemoveAll(path) }) }

// fill makes the file system allocate disk blocks for the first "size" bytes of a file, by writing those
// bytes back unchanged. Holes, and any part beyond the end of the file, are written as zeros.
func fill(f *os.File, size int64) error {
	block := make([]byte, min(size, 1<<20))
	for at := int64(0); at < size; at += int64(len(block)) {
		block = block[:min(int64(len(block)), size-at)]
		clear(block)
		if _, err := f.ReadAt(block, at); err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		if _, err := f.WriteAt(block, at); err != nil {
			return err
		}
	}
	return nil
}
