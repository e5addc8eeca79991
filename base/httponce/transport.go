package httponce

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"sync/atomic"
	"time"

	"writ/base/syncutil"
)

// maxTries limits how often a request is offered to a server that does not process it.
const maxTries = 8

// unprocessed matches the errors of a stream beyond the last one of a GOAWAY, and of a refused one. net/http has them only
// as text, in which it quotes what the server has said.
var unprocessed = regexp.MustCompile(`^[^"]*(Transport received (Server's graceful shutdown GOAWAY|GOAWAY from server)|stream ID \d+; REFUSED_STREAM)`)

// errUnprocessed ends a try that HTTP/2 was about to repeat.
var errUnprocessed = errors.New("the server has refused the request without processing it")

// Transport repeats a request only if the server has certainly not processed it. To learn why a try has failed, it makes
// the request look to net/http like one that cannot be repeated. It also keeps requests off connections that are lost, and
// off dead addresses.
//
// A custom Base keeps Request.GetBody, which it may need to sign a request or to renew a token. net/http then starts a
// repetition without saying why. [Context] stops that, and the outcome is unknown.
type Transport struct {
	// Base defaults to http.DefaultTransport.
	Base http.RoundTripper
	// Seeking is called when a try begins to look for a connection, and Connected when it has one. They may be nil.
	Seeking, Connected func()
	// Unprocessed is called after each try that has got a connection, but has certainly had no effect. It may be nil.
	Unprocessed func(*http.Request)
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	body, way := request.Body, &route{base: cmp.Or(t.Base, http.DefaultTransport)}
	for refusals := 0; ; {
		r := t.try(request, body, way)
		if !r.safe {
			return r.response, r.err
		}
		if r.connected && t.Unprocessed != nil {
			t.Unprocessed(request)
		}
		wait := time.Millisecond // for net/http to retire the connection
		if !r.diverted {
			refusals++
			wait = syncutil.Backoff(refusals, 5*time.Millisecond, time.Second)
		}
		canResend := !hasBody(request) || request.GetBody != nil || r.bodyKept
		if refusals == maxTries || r.deadEnd || !canResend || !syncutil.Sleep(request.Context(), wait) {
			if r.diverted && hasBody(request) && request.GetBody == nil {
				_ = body.Close()
			}
			return nil, r.err
		}
		if hasBody(request) && request.GetBody != nil {
			var err error
			if body, err = request.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

// result is the outcome of one try.
type result struct {
	response  *http.Response
	err       error
	connected bool
	// safe is set if the try has failed, and the request may be sent again.
	safe bool
	// diverted is set if the try was cancelled in favor of another connection, and deadEnd if there can be none.
	diverted, deadEnd bool
	// bodyKept is set if the body is still open and unread.
	bodyKept bool
}

func hasBody(r *http.Request) bool { return r.Body != nil && r.Body != http.NoBody }

func notify(f func()) {
	if f != nil {
		f()
	}
}

// try sends a request at most once.
func (t Transport) try(request *http.Request, body io.ReadCloser, way *route) result {
	var connected, answered atomic.Bool
	var written atomic.Int32
	repeatable := !hasBody(request) || request.GetBody != nil
	ctx, guard := withGuard(request.Context())
	ctx, watch := way.watch(ctx)
	_, plain := way.base.(*http.Transport)
	// HTTP/2 cannot be kept from starting to repeat a request without a body, but does so only if it was not processed.
	stopRepetition := func() {
		if plain && guard.usesHTTP2.Load() && guard.unanswered.Load() > 0 {
			guard.cancel(errUnprocessed)
		}
	}
	// One trace serves all observers, because httptrace combines several by reflection.
	trace := &httptrace.ClientTrace{
		GetConn: func(string) {
			stopRepetition()
			notify(t.Seeking)
		},
		GotConn: func(info httptrace.GotConnInfo) {
			stopRepetition()
			connected.Store(true)
			watch.gotConn(info)
			guard.gotConn(info)
			notify(t.Connected)
		},
		GotFirstResponseByte: func() {
			answered.Store(true)
			guard.answered()
		},
		WroteHeaders: func() {
			written.Add(1)
			guard.wrote()
		},
		WroteHeaderField: guard.wroteField,
	}
	if repeatable && !way.detoured && usesStandardDialer(way.base) {
		trace.DNSDone, trace.ConnectDone = watch.resolved, watch.connected
	}
	ctx = httptrace.WithClientTrace(ctx, trace)
	once := request.WithContext(ctx)
	once.Body, once.Close = body, once.Close || way.retire
	kept := &keptBody{ReadCloser: body, watch: watch}
	if !repeatable {
		once.Body = kept
	}
	if plain {
		once.GetBody = nil
	}
	response, err := way.base.RoundTrip(once)
	again := way.end(watch, err == nil, err != nil && ctx.Err() == nil)
	r := result{response: response, err: err, connected: connected.Load()}
	switch {
	case err == nil && response != nil:
		if response.Request == once {
			response.Request = request
		}
	case err == nil: // http.Client reports it
	case errors.Is(context.Cause(ctx), ErrLost):
		r.err = ErrLost
	case errors.Is(context.Cause(ctx), errUnprocessed):
		r.err, r.safe = errUnprocessed, written.Load() == 1 && !answered.Load()
	case watch.diverted() && (written.Load() == 0 || errors.Is(context.Cause(ctx), errSlowAddress)):
		r.err, r.safe, r.diverted, r.deadEnd, r.bodyKept = context.Cause(ctx), true, true, !again, !kept.read.Load()
	case ctx.Err() == nil && connected.Load() && !answered.Load():
		// A custom transport may return before it has stopped writing
		r.safe = written.Load() == 0 && plain || written.Load() <= 1 && unprocessed.MatchString(err.Error())
	}
	return r
}
