package transport

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

// A sender may be slow, but not silent.
func TestSilentSenderOfAFileIsGivenUp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit, pieces = 5 * time.Second, 20
		from, to := net.Pipe()
		r := idleTimeoutConn{from, limit}
		go func() {
			for range pieces {
				<-time.After(limit - time.Millisecond)
				_, _ = to.Write([]byte{1})
			}
		}()
		if _, err := io.ReadFull(r, make([]byte, pieces)); err != nil {
			t.Errorf("slow: %v", err)
		}
		began := time.Now()
		n, err := r.Read(make([]byte, 1))
		if took := time.Since(began); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) || took != limit {
			t.Errorf("silent: %d bytes, %v, after %v", n, err, took)
		}
	})
}
