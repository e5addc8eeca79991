//go:build !race

package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// maxDirect limits the bytes of one system call, during which the goroutine cannot be preempted.
const maxDirect = 64 << 10

// directConn reads and writes without telling Go's scheduler of its system calls, which never block. Otherwise
// they wake the runtime's monitor thread, which then polls every 20 µs and hands the CPU to other threads.
type directConn struct {
	net.Conn
	raw     syscall.RawConn
	in, out transfer
}

func direct(conn net.Conn) net.Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			c := &directConn{Conn: conn, raw: raw}
			c.in.attempt, c.out.attempt = c.in.read, c.out.write
			return c
		}
	}
	return conn
}

// transfer is the read or the write that is in progress on a connection. The connection keeps it, because a closure for
// each call would have to be allocated.
type transfer struct {
	attempt func(fd uintptr) (done bool)

	mu     sync.Mutex // held for a whole call; package net too lets only one read and one write proceed
	buffer []byte
	bytes  int
	errno  syscall.Errno
}

// run makes attempts until one is done. poll waits for the socket between them.
func (t *transfer) run(poll func(func(uintptr) bool) error, p []byte) (bytes int, errno syscall.Errno, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buffer, t.bytes, t.errno = p, 0, 0
	err = poll(t.attempt)
	t.buffer = nil
	return t.bytes, t.errno, err
}

func (t *transfer) read(fd uintptr) (done bool) {
	t.call(syscall.SYS_READ, fd)
	return t.errno != syscall.EAGAIN
}

func (t *transfer) write(fd uintptr) (done bool) {
	for t.errno = 0; t.errno == 0 && t.bytes < len(t.buffer); {
		t.call(syscall.SYS_WRITE, fd)
	}
	return t.errno != syscall.EAGAIN
}

// call makes one system call for the part of the buffer that is left.
func (t *transfer) call(trap, fd uintptr) {
	for t.errno = syscall.EINTR; t.errno == syscall.EINTR; {
		var n uintptr
		n, _, t.errno = syscall.RawSyscall(trap, fd, uintptr(unsafe.Pointer(&t.buffer[t.bytes])), uintptr(len(t.buffer)-t.bytes))
		if t.errno == 0 {
			t.bytes += int(n)
		}
	}
}

func (c *directConn) Read(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		return c.Conn.Read(p)
	}
	n, errno, err := c.in.run(c.raw.Read, p)
	if n == 0 && errno == 0 && err == nil {
		return 0, io.EOF
	}
	return n, c.failure("read", err, errno)
}

func (c *directConn) Write(p []byte) (int, error) {
	if len(p) == 0 || len(p) > maxDirect {
		return c.Conn.Write(p)
	}
	n, errno, err := c.out.run(c.raw.Write, p)
	return n, c.failure("write", err, errno)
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
