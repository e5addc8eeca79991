package socket_test

import (
	"errors"
	"io"
	"net"
	"syscall"
	"testing"

	"writ/base/socket"
)

func TestOnlyALostConnectionIsClosed(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: waits for TCP's retransmissions")
	}
	pair := func(deaf bool) (near, far net.Conn) {
		near, far, stop, err := connect(t)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(stop)
		if deaf {
			raw, _ := far.(syscall.Conn).SyscallConn()
			_ = raw.Control(func(fd uintptr) {
				err = syscall.AttachLsf(int(fd), []syscall.SockFilter{{Code: syscall.BPF_RET}}) //nolint:staticcheck // it works
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		return socket.CloseIfLost(near, nil), far
	}
	const upload = 32 << 20
	slow, reader := pair(false)
	written := make(chan error, 1)
	go func() {
		_, err := slow.Write(make([]byte, upload))
		written <- err
	}()
	lost, _ := pair(true)
	_, _ = lost.Write([]byte("request"))
	if _, err := lost.Read(make([]byte, 1)); !errors.Is(err, socket.ErrLost) {
		t.Errorf("a lost connection: %v", err)
	}
	_, err := io.CopyN(io.Discard, reader, upload)
	if err := errors.Join(err, <-written); err != nil {
		t.Errorf("a server that reads late: %v", err)
	}
}
