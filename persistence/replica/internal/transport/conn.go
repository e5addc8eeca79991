package transport

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"writ/base/socket"
	"writ/base/syncutil"
	"writ/sharding"
)

const (
	// acceptPause is the pause after the listener has returned an error.
	acceptPause = 50 * time.Millisecond
	// warnPause is the minimum interval between two warnings about the same failure and the same node.
	warnPause = 10 * time.Second
)

// Accept serves incoming connections until the listener is closed.
func (t *Transport) Accept() {
	for {
		switch conn, err := t.config.Listener.Accept(); {
		case err == nil:
			go t.serve(conn)
		case errors.Is(err, net.ErrClosed) || t.ctx.Err() != nil:
			return
		default:
			t.config.Logger.Warn("accept", slog.Any("error", err))
			syncutil.Sleep(t.ctx, acceptPause)
		}
	}
}

// serve performs the handshake on one connection, and then reads it until it ends.
func (t *Transport) serve(conn net.Conn) {
	ctx, cancel := context.WithCancel(t.ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	switch peer, err := receive(conn, t.checkHello, time.Now().Add(max(t.config.DialTimeout, socket.ConnectTimeout))); {
	case errors.Is(err, errOlderPeer):
		t.Warn("connection refused", peer.from.Node, err)
	case err != nil:
		t.config.Logger.Debug("connection refused", slog.String("remote", conn.RemoteAddr().String()), slog.String("from", peer.from.Node), slog.Any("error", err))
	case peer.purpose == forSnapshot:
		timed := idleTimeoutConn{conn, t.config.IdleTimeout}
		err := t.receiveSnapshot(timed)
		t.Warn("a snapshot was not received", peer.from.Node, errors.Join(err, writeAnswer(timed, err)))
	default:
		t.Warn("connection ended", peer.from.Node, t.receive(ctx, conn, peer))
	}
}

// checkHello returns an error if a connection is not meant for this node.
func (t *Transport) checkHello(peer hello) error {
	switch {
	case peer.cluster != t.config.ClusterID:
		return fmt.Errorf("this node belongs to cluster %s, not to %s", t.config.ClusterID, peer.cluster)
	case peer.to != t.config.Self:
		return fmt.Errorf("this is node %s, incarnation %s, not %s, %s", t.config.Self.Node, t.config.Self.Incarnation, peer.to.Node, peer.to.Incarnation)
	case peer.from.Node == "" || peer.from.Incarnation == "":
		return errors.New("the sender has no name")
	}
	return nil
}

// dial connects to a server's node. The connection is closed when the context ends. If an attempt takes longer than
// DialTimeout, dial calls overdue, and makes another while the first continues.
func (t *Transport) dial(ctx context.Context, to sharding.Server, purpose byte, overdue func()) (idleTimeoutConn, error) {
	conn, err := socket.Hedge(ctx, t.config.DialTimeout, func(ctx context.Context, attempt int) (net.Conn, error) {
		if attempt > 0 {
			overdue()
		}
		addr, ok := t.config.Resolve(to.Node)
		if !ok {
			return nil, errors.New("its address is not known")
		}
		conn, err := t.config.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		greeting := hello{t.config.ClusterID, t.config.Self, to, purpose, t.config.Format()}
		return conn, socket.Handshake(ctx, conn, func() error { return sendHello(conn, greeting, time.Time{}) })
	})
	if err != nil {
		return idleTimeoutConn{}, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return idleTimeoutConn{conn, t.config.IdleTimeout}, nil
}

// Warn logs an error that concerns a node, at a limited rate. It does nothing if err is nil.
func (t *Transport) Warn(what, node string, err error) {
	if err == nil || t.ctx.Err() != nil {
		return
	}
	if _, peer := t.warned.LoadOrStore(what+node, nil); !peer {
		time.AfterFunc(warnPause, func() { t.warned.Delete(what + node) })
		t.config.Logger.Warn(what, slog.String("peer", node), slog.Any("error", err))
	}
}

// idleTimeoutConn gives each read and write a new deadline, so that a peer may be slow but not silent.
type idleTimeoutConn struct {
	net.Conn
	timeout time.Duration
}

// Read implements io.Reader.
func (c idleTimeoutConn) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(c.timeout)) // if this fails, the read fails too
	return c.Conn.Read(b)
}

// Write implements io.Writer.
func (c idleTimeoutConn) Write(b []byte) (n int, err error) {
	for written := 0; n < len(b) && err == nil; n += written {
		_ = c.SetWriteDeadline(time.Now().Add(c.timeout)) // if this fails, the write fails too
		written, err = c.Conn.Write(b[n:min(n+chunkBytes, len(b))])
	}
	return n, err
}
