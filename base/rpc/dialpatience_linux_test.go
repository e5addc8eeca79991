//go:build !386

package rpc

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"writ/base/socket"
)

// gRPC sets the option only on a bare connection, which it does not get.
func TestAWrappedConnectionHasItsUserTimeout(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	var bare net.Conn
	conn, err := (&Patience{Wait: time.Hour}).Dialer(func(ctx context.Context, address string) (_ net.Conn, err error) {
		bare, err = socket.Dial(ctx, address)
		return bare, err
	}, 7*time.Second)(t.Context(), listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	var ms int
	raw, err := bare.(syscall.Conn).SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { ms, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT) })
	}
	if err != nil || ms != 7000 {
		t.Errorf("the timeout is %d ms: %v", ms, err)
	}
}
