// Package httponce keeps net/http from repeating a request whose reply was lost.
//
// A transport does that by itself if the connection was reused, and the request is a GET or has an idempotency key. The
// caller then sees only the second answer, which says nothing about the effect of the first request.
package httponce

import (
	"context"
	"errors"
	"net/http/httptrace"
	"sync/atomic"
)

// ErrLost is the error of a request that the transport was about to repeat.
var ErrLost = errors.New("the connection broke after the request was sent")

// Context returns a context for one request and its redirects. It ends with [ErrLost] before the transport sends a
// request after one that has got no answer.
func Context(parent context.Context) context.Context {
	ctx, g := withGuard(parent)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaderField: g.wroteField, WroteHeaders: g.wrote, GotFirstResponseByte: g.answered, GotConn: g.gotConn,
	})
}

// guard cancels a request that the transport is about to repeat.
type guard struct {
	cancel     context.CancelCauseFunc
	unanswered atomic.Int32 // a count, because HTTP/2 can report an answer before its request
	usesHTTP2  atomic.Bool  // whether the latest request was written in HTTP/2
}

func withGuard(parent context.Context) (context.Context, *guard) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, &guard{cancel: cancel}
}

func (g *guard) wrote()    { g.unanswered.Add(1) }
func (g *guard) answered() { g.unanswered.Add(-1) }

// wroteField tells the protocol by the first header, because a connection without TLS does not show it.
func (g *guard) wroteField(name string, _ []string) {
	if name == "Host" || name == ":method" {
		g.usesHTTP2.Store(name == ":method")
	}
}

func (g *guard) gotConn(info httptrace.GotConnInfo) {
	if g.unanswered.Load() <= 0 {
		return
	}
	g.cancel(ErrLost)
	// HTTP/1 writes before it looks at the context. HTTP/2 does not, and other requests share its connection.
	if !isHTTP2(info.Conn) && !g.usesHTTP2.Load() {
		_ = info.Conn.Close()
	}
}
