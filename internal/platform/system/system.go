package system

import (
	"errors"
	"io"
	"os"
)

// fill rewrites the first size bytes of a file with their current content. That allocates disk blocks for
// holes and beyond the end of the file.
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
