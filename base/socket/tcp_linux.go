//go:build !386

package socket

import (
	"net"
	"syscall"
	"time"
	"unsafe"
)

// stalledAfter is the number of unanswered retransmissions or probes from which a connection is stalled.
const stalledAfter = 2

func delivery(raw syscall.RawConn) (d Delivery, ok bool) {
	err := raw.Control(func(fd uintptr) {
		var info syscall.TCPInfo
		var queued int32
		size := uint32(syscall.SizeofTCPInfo)
		_, _, noInfo := syscall.Syscall6(syscall.SYS_GETSOCKOPT, fd, syscall.IPPROTO_TCP, syscall.TCP_INFO,
			uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
		_, _, noQueue := syscall.Syscall(syscall.SYS_IOCTL, fd, syscall.TIOCOUTQ, uintptr(unsafe.Pointer(&queued)))
		ok = noInfo == 0 && noQueue == 0
		d.Pending = queued > 0
		d.Stalled = d.Pending && max(info.Retransmits, info.Probes) >= stalledAfter
		d.Silence = time.Duration(info.Last_ack_recv) * time.Millisecond
	})
	return d, ok && err == nil
}

// SetUserTimeout ends a connection when sent data stays unacknowledged for that long, if it is a plain TCP connection.
func SetUserTimeout(conn net.Conn, timeout time.Duration) {
	const tcpUserTimeout = 18 // not from x/sys, so that package connectors needs no other module
	if raw, ok := rawOf(conn); ok {
		_ = raw.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout, int(timeout.Milliseconds()))
		})
	}
}
