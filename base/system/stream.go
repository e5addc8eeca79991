package system

import (
	"bufio"
	"io"
	"os"
)

const (
	// streamReadBytes is the size of the reads of an uncached reader. Network volumes carry that much in one operation.
	streamReadBytes = 256 << 10
	// streamSyncBytes is the most that an uncached writer leaves unsynced, apart from a single larger write.
	streamSyncBytes = 4 << 20
)

// NewUncachedReader reads the first bytes of a file in large steps, and does not fill the page cache with them.
func NewUncachedReader(f *os.File, size int64) io.Reader {
	return bufio.NewReaderSize(io.NewSectionReader(uncachedReader{NewDisk(f)}, 0, size), streamReadBytes)
}

type uncachedReader struct{ disk *Disk }

func (r uncachedReader) ReadAt(b []byte, at int64) (int, error) {
	if err := r.disk.ReadUncached(b, at); err != nil {
		return 0, err
	}
	return len(b), nil
}

// NewUncachedWriter writes a large file without filling the page cache. It syncs as it goes, because one sync of the
// whole file would hold up all other writes to the disk. The caller must sync the rest.
func NewUncachedWriter(f *os.File) io.Writer { return &uncachedWriter{file: f} }

type uncachedWriter struct {
	file     *os.File
	unsynced int
}

func (w *uncachedWriter) Write(b []byte) (int, error) {
	n, err := w.file.Write(b)
	w.unsynced += n
	if err != nil || w.unsynced < streamSyncBytes {
		return n, err
	}
	w.unsynced = 0
	return n, SyncAndEvict(w.file)
}
