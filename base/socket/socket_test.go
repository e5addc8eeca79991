package socket_test

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"golang.org/x/net/nettest"

	"writ/base/socket"
)

func connect(t *testing.T) (near, far net.Conn, stop func(), err error) {
	t.Helper()
	l, err := socket.Listen("127.0.0.1:0")
	if err != nil {
		return nil, nil, nil, err
	}
	defer func() { _ = l.Close() }()
	if near, err = socket.Dial(socket.WithOrigin(t.Context(), "n1"), l.Addr().String()); err == nil {
		far, err = l.Accept()
	}
	return near, far, func() { _ = errors.Join(near.Close(), far.Close()) }, err
}

func TestConnectionsOfNodes(t *testing.T) {
	nettest.TestConn(t, func() (net.Conn, net.Conn, func(), error) { return connect(t) })
}

func TestWriteToAClosedPeer(t *testing.T) {
	near, far, stop, err := connect(t)
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	for err = far.Close(); err == nil; {
		_, err = near.Write([]byte{0})
	}
	if e, ok := errors.AsType[*net.OpError](err); !ok || e.Op != "write" || !errors.Is(err, syscall.EPIPE) && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("%#v", err)
	}
}
