package httponce

import (
	"context"
	"errors"
	"net"
	"net/http/httptrace"
	"testing"
	"time"
)

func TestRepetitionClosesOnlyHTTP1(t *testing.T) {
	for first, shared := range map[string]bool{":method": true, "Host": false} {
		conn, peer := net.Pipe()
		ctx := Context(t.Context())
		trace := httptrace.ContextClientTrace(ctx)
		trace.WroteHeaderField(first, nil)
		trace.WroteHeaders()
		trace.GotConn(httptrace.GotConnInfo{Conn: conn})
		closed := conn.SetDeadline(time.Time{}) != nil
		if closed == shared || !errors.Is(context.Cause(ctx), ErrLost) {
			t.Errorf("after %s: closed is %v, and the request has ended with %v", first, closed, context.Cause(ctx))
		}
		_ = peer.Close()
	}
}
