package backup

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
	"writ/base/task"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
)

// largeShard needs an hour to copy its file.
type largeShard struct{}

func (largeShard) FileBytes() int64 { return 4 }

func (s largeShard) Copy(ctx context.Context) (replica.BackupCopy, error) {
	if !syncutil.Sleep(ctx, time.Hour) {
		return replica.BackupCopy{}, ctx.Err()
	}
	return replica.BackupCopy{ReadCloser: io.NopCloser(strings.NewReader("file")), Index: 7, Size: s.FileBytes(), Took: time.Hour}, nil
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

// Under full load, the copy works for a third of its hour.
func TestShareCoversTheCopy(t *testing.T) {
	t.Parallel()
	compress(nil) // the shared encoder must not belong to the bubble
	for _, c := range []struct {
		calls uint64
		share uint32
		want  time.Duration
	}{
		{calls: 0, share: 10, want: time.Hour},
		{calls: 1000, share: 10, want: 200 * time.Minute},
		{calls: 1000, share: 100, want: time.Hour},
	} {
		synctest.Test(t, func(t *testing.T) {
			tasks := task.NewRunner(nil)
			go func() {
				for syncutil.Sleep(t.Context(), time.Second/4) {
					tasks.CountCalls(c.calls)
				}
			}()
			began := time.Now()
			must(t, NewServer(noReplicas, tasks).CopyShard(t.Context(), largeShard{}, c.share, func(*nodev1.CopyShardResponse) error { return nil }))
			if took := time.Since(began).Round(time.Minute); took != c.want {
				t.Errorf("%+v: it took %v", c, took)
			}
			if worked := tasks.Worked(); worked != 0 {
				t.Errorf("%+v: the copy was charged again, with %v", c, worked)
			}
		})
	}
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
