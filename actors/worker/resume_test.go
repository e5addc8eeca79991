package worker

import (
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestAPassedDeadlineEndsOnlyASilentConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own, node := net.Pipe()
		defer func() { _ = own.Close() }()
		go func() { _, _ = io.Copy(node, node) }()
		conn := resumingConn{own}
		_ = conn.SetDeadline(time.Now().Add(-time.Minute))
		if _, err := conn.Write([]byte("ping")); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(conn); string(got) != "ping" || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("read %q, and then %v", got, err)
		}
	})
}
