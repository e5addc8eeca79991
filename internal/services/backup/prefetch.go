package backup

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
)

// maxPrefetchBytes limits the log files that a restore holds in memory.
const maxPrefetchBytes = 64 << 20

// getEach is like [Archive.get] for each file in turn. It downloads the following files meanwhile, within
// maxParallelReads and maxBytes. A file that exceeds maxBytes is streamed.
func (a *Archive) getEach(ctx context.Context, files []File, maxBytes int64, read func(i int, plain io.Reader) error) error {
	var downloads sync.WaitGroup
	defer downloads.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var ahead []func() ([]byte, error) // the downloads of files[i] and its successors
	var held int64
	for i, f := range files {
		for _, next := range files[i+len(ahead):] {
			if len(ahead) == maxParallelReads || held+next.Bytes > maxBytes {
				break
			}
			download := sync.OnceValues(func() ([]byte, error) { return a.download(ctx, next) })
			downloads.Go(func() { _, _ = download() }) // the result is kept for the file's turn
			ahead = append(ahead, download)
			held += next.Bytes
		}
		readFile := func(plain io.Reader) error { return read(i, plain) }
		if len(ahead) == 0 {
			if err := a.get(ctx, f, readFile); err != nil {
				return err
			}
			continue
		}
		stored, err := ahead[0]()
		if err != nil {
			return fmt.Errorf("%s: %w", f.Name, err)
		}
		if err := a.decode(ctx, f, bytes.NewReader(stored), readFile); err != nil {
			return err
		}
		ahead[0] = nil
		ahead = ahead[1:]
		held -= f.Bytes
	}
	return nil
}

// download returns a file's stored bytes. Of a file that is too long, it reads enough to fail the checksum.
func (a *Archive) download(ctx context.Context, f File) ([]byte, error) {
	stored, err := a.store.Get(ctx, f.Name)
	if err != nil {
		return nil, err
	}
	defer stored.Close()
	return io.ReadAll(io.LimitReader(stored, f.Bytes+1))
}
