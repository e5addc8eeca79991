package httponce

import (
	"context"
	"syscall"
	"testing"
	"time"
)

func TestAStalledConnectionClosesTheIdleOnes(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: waits for TCP's retransmissions")
	}
	t.Parallel()
	v := newIdleVendor(t)
	for _, conn := range v.conns { // a firewall has forgotten both
		raw, err := conn.(syscall.Conn).SyscallConn()
		if err == nil {
			_ = raw.Control(func(fd uintptr) {
				err = syscall.AttachLsf(int(fd), []syscall.SockFilter{{Code: syscall.BPF_RET}}) //nolint:staticcheck // it works
			})
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
	defer cancel()
	if post(ctx, v.Client().Transport, v.URL) == nil {
		t.Fatal("a request on a lost connection was answered")
	}
	v.wantNewConnection(t)
}
