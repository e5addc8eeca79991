// Package system is what nodes need of the operating system and Go's own library does
// not have: all that differs between systems. Nodes are made for Linux. They also run
// on macOS, for developers, with portable means, which the build tag "portable" selects
// on Linux for tests. On other systems only clients run.
package system

import (
	"errors"
	"io"
	"os"
)

// fill writes the first size bytes of a file as they are, which takes blocks for holes
// and for what is beyond the end.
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
