package backup

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/internal/base/task"
	"writ/internal/base/util/pause"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// largeShard needs an hour to copy its file.
type largeShard struct{}

func (largeShard) FileBytes() int64 { return 4 }

func (s largeShard) Copy(ctx context.Context) (_ io.ReadCloser, index uint64, size int64, _ error) {
	if !pause.For(ctx, time.Hour) {
		return nil, 0, 0, ctx.Err()
	}
	return io.NopCloser(strings.NewReader("file")), 7, s.FileBytes(), nil
}

func noReplicas() []*replica.Replica { return nil }

// A backup archives the logs only when a message arrives.
func TestMessagesArriveWhileACopyIsMade(t *testing.T) {
	t.Parallel()
	compress(nil) // the shared encoder must not belong to the bubble
	synctest.Test(t, func(t *testing.T) {
		var last *nodev1.CopyShardResponse
		heard := time.Now()
		must(t, NewServer(noReplicas, task.NewRunner(nil)).CopyShard(t.Context(), largeShard{}, 100, func(m *nodev1.CopyShardResponse) error {
			if silence := time.Since(heard); silence > maxCopyPause || m.GetSize() == 0 {
				t.Errorf("got {%v} after %v", m, silence)
			}
			last, heard = m, time.Now()
			return nil
		}))
		if last.GetIndex() != 7 || len(last.GetFrame()) == 0 {
			t.Errorf("the last message is {%v}", last)
		}
	})
}

func TestCopyEndsWithItsStream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := NewServer(noReplicas, task.NewRunner(nil)).CopyShard(t.Context(), largeShard{}, 10, func(*nodev1.CopyShardResponse) error { return io.ErrClosedPipe })
		if took := time.Since(began); !errors.Is(err, io.ErrClosedPipe) || took > maxCopyPause {
			t.Errorf("got %v after %v", err, took)
		}
	})
}
