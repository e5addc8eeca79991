package backup

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/klauspost/compress/zstd"

	"writ/internal/services/backup/objectstore"
)

type countingStore struct {
	objectstore.Store
	gets atomic.Int64
}

func (s *countingStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	s.gets.Add(1)
	return s.Store.Get(ctx, name)
}

func TestPrefetchKeepsOrderAndLimits(t *testing.T) {
	t.Parallel()
	a := newArchive(t)
	store := &countingStore{Store: a.store}
	a.store = store
	encoder, err := zstd.NewWriter(nil)
	must(t, err)
	files := make([]File, maxParallelReads+3)
	for i := range files {
		files[i], err = a.put(t.Context(), "b", "log", writing(encoder.EncodeAll([]byte{byte(i)}, nil)))
		must(t, err)
	}
	size := files[0].Bytes
	for maxBytes, window := range map[int64]int{size - 1: 1, 3 * size: 3, maxPrefetchBytes: maxParallelReads} {
		synctest.Test(t, func(t *testing.T) {
			store.gets.Store(0)
			next := 0
			must(t, a.getEach(t.Context(), files, maxBytes, func(i int, plain io.Reader) error {
				synctest.Wait()
				content, err := io.ReadAll(plain)
				if gets := int(store.gets.Load()); i != next || int(content[0]) != i || gets != min(i+window, len(files)) {
					t.Errorf("within %d bytes: read %d is file %d with %v, after %d downloads", maxBytes, next, i, content, gets)
				}
				next++
				return err
			}))
		})
	}
	files[2].Name = files[3].Name
	if err := a.getEach(t.Context(), files, maxPrefetchBytes, func(int, io.Reader) error { return nil }); !errors.Is(err, errCorrupt) {
		t.Errorf("a file with other content: %v", err)
	}
}
