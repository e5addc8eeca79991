//go:build !linux || 386

package socket

import (
	"net"
	"syscall"
	"time"
)

func delivery(syscall.RawConn) (Delivery, bool) { return Delivery{}, false }

// SetUserTimeout does nothing here.
func SetUserTimeout(net.Conn, time.Duration) {}
