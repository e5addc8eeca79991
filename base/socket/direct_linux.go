//go:build !race

package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"unsafe"
)

// maxDirect limits the bytes of one system call, during which the goroutine cannot be preempted.
const maxDirect = 64 << 10

// directConn reads and writes without telling Go's scheduler of its system calls, which never block. Otherwise
// they wake the runtime's monitor thread, which then polls every 20 µs and hands the CPU to other threads.
type directConn struct {
	net.Conn
	raw syscall.RawConn
}

func direct(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			return &directConn{conn, raw}
		}
	}
	return conn
}

// result is one struct, so that a closure captures it with one allocation.
type result struct {
	bytes int
	errno syscall.Errno
}

// transfer makes one system call for the part of p that is left.
func (r *result) transfer(call, fd uintptr, p []byte) {
	for r.errno = syscall.EINTR; r.errno == syscall.EINTR; {
		var n uintptr
		n, _, r.errno = syscall.RawSyscall(call, fd, uintptr(unsafe.Pointer(&p[r.bytes])), uintptr(len(p)-r.bytes))
		if r.errno == 0 {
			r.bytes += int(n)
		}
	}
}

func (c *directConn) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		return c.Conn.Read(p)
	}
	var r result
	err := c.raw.Read(func(fd uintptr) bool {
		r.transfer(syscall.SYS_READ, fd, p)
		return r.errno != syscall.EAGAIN
	})
	if err == nil && r == (result{}) {
		return 0, io.EOF
	}
	return r.bytes, c.failure("read", err, r.errno)
}

func (c *directConn) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		return c.Conn.Write(p)
	}
	var r result
	err := c.raw.Write(func(fd uintptr) bool {
		for r.errno = 0; r.errno == 0 && r.bytes < len(p); {
			r.transfer(syscall.SYS_WRITE, fd, p)
		}
		return r.errno != syscall.EAGAIN
	})
	return r.bytes, c.failure("write", err, r.errno)
}

// failure returns the error that package net would return, or nil.
func (c *directConn) failure(op string, waiting error, errno syscall.Errno) error {
	if e, ok := errors.AsType[*net.OpError](waiting); ok {
		e.Op = op
	}
	if waiting != nil || errno == 0 {
		return waiting
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, errno)}
}

// CloseWrite lets package http end a response in good order before it closes the connection.
func (c *directConn) CloseWrite() error { return c.Conn.(*net.TCPConn).CloseWrite() }

// SyscallConn implements syscall.Conn.
func (c *directConn) SyscallConn() (syscall.RawConn, error) { return c.raw, nil }
