package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/base/syncutil"
	"writ/internal/services/backup/objectstore"
)

func TestTimeoutRestartsAfterWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			takes    time.Duration
			failures int
			done     bool
		}{{time.Hour, 3, true}, {time.Hour, 20, false}, {callTimeout, 20, false}} {
			left := tt.failures
			err := Options{}.withDefaults().retry(t.Context(), func() error {
				syncutil.Sleep(t.Context(), tt.takes)
				left--
				if left < 0 {
					return nil
				}
				return status.Error(codes.Unavailable, "no leader")
			})
			if (err == nil) != tt.done {
				t.Errorf("%+v: %v", tt, err)
			}
		}
	})
}

// farStore takes a second to answer.
type farStore struct{ objectstore.Store }

func (s farStore) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	syncutil.Sleep(ctx, time.Second)
	return s.Store.Get(ctx, name)
}

func TestPointsAreReadTogether(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const points = maxParallelReads + 5
		a := newArchive(t)
		c := dated(t, a, 1, nil)
		for range points {
			c.Until = c.Until.Add(time.Second)
			c.After, c.ID, c.Logs = c.ID, newID(c.Until), []Log{{c.MetaFile, []uint32{0}}}
			must(t, a.writeManifest(t.Context(), c))
		}
		l, err := a.List(t.Context())
		must(t, err)
		a.store = farStore{a.store}
		began := time.Now()
		got, err := a.resolve(t.Context(), l, c.Backup, c.ID)
		must(t, err)
		if len(got.Logs) != points || time.Since(began) != 2*time.Second {
			t.Errorf("%d logs after %v", len(got.Logs), time.Since(began))
		}
		must(t, a.store.Remove(t.Context(), manifestOf(c.Backup, c.After)))
		if _, err := a.resolve(t.Context(), l, c.Backup, c.ID); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("without a point: %v", err)
		}
	})
}
