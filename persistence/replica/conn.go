package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"
)

const (
	// acceptPause is the pause after the listener has given an error.
	acceptPause = 50 * time.Millisecond
	// warnPause is the minimum interval between two warnings of the same
	// failure with one node.
	warnPause = 10 * time.Second
)

// accept takes connections until the host closes.
func (h *Host) accept() {
	for {
		switch conn, err := h.config.Listener.Accept(); {
		case err == nil:
			go h.serve(conn)
		case errors.Is(err, net.ErrClosed) || h.ctx.Err() != nil:
			return
		default:
			h.logger.Warn("accept", slog.Any("error", err))
			pause(h.ctx, acceptPause)
		}
	}
}

// serve checks one connection and reads it to its end.
func (h *Host) serve(conn net.Conn) {
	ctx, cancel := context.WithCancel(h.ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	switch said, err := receive(conn, h.welcome, time.Now().Add(h.config.Timing.Dial)); {
	case errors.Is(err, errOlderPeer):
		h.warn("connection refused", said.from.Node, err)
	case err != nil:
		h.logger.Debug("connection refused", slog.String("remote", conn.RemoteAddr().String()), slog.String("from", said.from.Node), slog.Any("error", err))
	case said.purpose == forSnapshot:
		timed := idleTimeoutConn{conn, h.config.Timing.RPC}
		err := h.receiveSnapshot(timed)
		h.warn("a snapshot was not received", said.from.Node, errors.Join(err, writeAnswer(timed, err)))
	default:
		h.warn("connection ended", said.from.Node, h.links.receive(ctx, conn, said))
	}
}

// welcome returns an error if a connection is not meant for this node.
func (h *Host) welcome(said hello) error {
	switch {
	case said.cluster != h.config.ClusterID:
		return fmt.Errorf("this node belongs to cluster %s, not to %s", h.config.ClusterID, said.cluster)
	case said.to != h.server(0):
		return fmt.Errorf("this is node %s, incarnation %s, not %s, %s", h.config.Node, h.config.Incarnation, said.to.Node, said.to.Incarnation)
	case said.from.Node == "" || said.from.Incarnation == "":
		return errors.New("the sender has no name")
	}
	return nil
}

// dial connects to a server's node. The connection is closed when the context ends.
func (h *Host) dial(ctx context.Context, to Server, purpose byte) (idleTimeoutConn, error) {
	addr, ok := h.config.Resolve(to.Node)
	if !ok {
		return idleTimeoutConn{}, errors.New("its address is not known")
	}
	deadline := time.Now().Add(h.config.Timing.Dial)
	dialing, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	conn, err := h.config.Dial(dialing, addr)
	if err != nil {
		return idleTimeoutConn{}, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return idleTimeoutConn{conn, h.config.Timing.RPC}, greet(conn, hello{h.config.ClusterID, h.server(0), to, purpose, h.ActiveFormat()}, deadline)
}

// warn logs a failure with a node, if there is one, at a limited rate.
func (h *Host) warn(what, node string, err error) {
	if err == nil || h.ctx.Err() != nil {
		return
	}
	if _, said := h.warned.LoadOrStore(what+node, nil); !said {
		time.AfterFunc(warnPause, func() { h.warned.Delete(what + node) })
		h.logger.Warn(what, slog.String("peer", node), slog.Any("error", err))
	}
}

// idleTimeoutConn lets its peer be slow, but not silent: each read and write
// gets a new deadline.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration
}

// Read implements io.Reader.
func (c idleTimeoutConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // if it fails, so does what follows
	return c.Conn.Read(b)
}

// Write implements io.Writer.
func (c idleTimeoutConn) Write(b []byte) (n int, err error) {
	for written := 0; n < len(b) && err == nil; n += written {
		_ = c.SetWriteDeadline(time.Now().Add(c.timeout)) // as above
		written, err = c.Conn.Write(b[n:min(n+chunkBytes, len(b))])
	}
	return n, err
}

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}
