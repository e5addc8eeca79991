package gateway

import (
	"net"
	"sync"
)

// boundedListener closes connections beyond a number at once. A peer that is
// turned away sees it and can try another node; one left waiting would not.
type boundedListener struct {
	net.Listener
	slots chan struct{}

	mu sync.Mutex
	// quiet are the connections whose handshake is not over yet; nil: the server stops.
	quiet map[*boundedConn]bool
}

// greeting is the least that a client says in the handshake, bytes: HTTP/2's preface
// and the head of one frame.
const greeting = 24 + 9

func newBoundedListener(l net.Listener, connections int) *boundedListener {
	return &boundedListener{Listener: l, slots: make(chan struct{}, connections), quiet: map[*boundedConn]bool{}}
}

// hangUp closes the connections whose handshake is not over, and all that still come:
// gRPC's stop waits for them first, and answers old connections meanwhile.
func (l *boundedListener) hangUp() {
	l.mu.Lock()
	quiet := l.quiet
	l.quiet = nil
	l.mu.Unlock()
	for conn := range quiet {
		_ = conn.Close()
	}
}

// meet notes a new connection; false if the server stops.
func (l *boundedListener) meet(c *boundedConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.quiet == nil {
		return false
	}
	l.quiet[c] = true
	return true
}

func (l *boundedListener) forget(c *boundedConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.quiet, c)
}

// Accept waits for the next connection that has a slot.
func (l *boundedListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		select {
		case l.slots <- struct{}{}:
			c := &boundedConn{Conn: conn, listener: l}
			if l.meet(c) {
				return c, nil
			}
			_ = c.Close()
		default:
			_ = conn.Close() // turned away
		}
	}
}

// boundedConn gives its slot back when it is closed.
type boundedConn struct {
	net.Conn
	listener *boundedListener
	once     sync.Once
	heard    int // bytes, counted until the handshake is over; one goroutine reads
}

// Read reads from the connection.
func (c *boundedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.heard < greeting {
		if c.heard += n; c.heard >= greeting {
			c.listener.forget(c)
		}
	}
	return n, err
}

// Close closes the connection.
func (c *boundedConn) Close() error {
	c.once.Do(func() {
		c.listener.forget(c)
		<-c.listener.slots
	})
	return c.Conn.Close()
}
