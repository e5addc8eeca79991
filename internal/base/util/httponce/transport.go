package httponce

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"writ/internal/base/util/pause"
)

// maxTries limits how often a request is offered to a server that does not process it.
const maxTries = 8

// unprocessed matches the errors of a stream beyond the last one of a GOAWAY, and of a refused one. net/http has them only
// as text, in which it quotes what the server has said. It would also repeat a request after a PROTOCOL_ERROR, which proves nothing.
var unprocessed = regexp.MustCompile(`^[^"]*(Transport received (Server's graceful shutdown GOAWAY|GOAWAY from server)|stream ID \d+; REFUSED_STREAM)`)

// Transport repeats a request only if the server has certainly not processed it. To learn why a try has failed, it makes
// the request look to net/http like one that cannot be repeated.
//
// A custom Base keeps Request.GetBody, which it may need to sign a request or to renew a token. net/http then starts a
// repetition without saying why. [Context] stops that, and the outcome is unknown.
type Transport struct {
	// Base defaults to http.DefaultTransport.
	Base http.RoundTripper
	// Unprocessed is called after each try that has got a connection, but has certainly had no effect.
	Unprocessed func(*http.Request)
}

// RoundTrip implements http.RoundTripper.
func (t Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	body := request.Body
	for n := 1; ; n++ {
		response, safe, err := t.try(request, body)
		if !safe {
			return response, err
		}
		t.Unprocessed(request)
		if n == maxTries || hasBody(request) && request.GetBody == nil || !pause.For(request.Context(), pause.Nth(n, 5*time.Millisecond, time.Second)) {
			return nil, err
		}
		if hasBody(request) {
			if body, err = request.GetBody(); err != nil {
				return nil, err
			}
		}
	}
}

func hasBody(r *http.Request) bool { return r.Body != nil && r.Body != http.NoBody }

// try sends a request at most once. safe is set if it has failed, and may be sent again.
func (t Transport) try(request *http.Request, body io.ReadCloser) (_ *http.Response, safe bool, _ error) {
	var once *http.Request
	var connected, answered atomic.Bool
	var written atomic.Int32
	ctx := httptrace.WithClientTrace(Context(request.Context()), &httptrace.ClientTrace{
		GotConn:              func(httptrace.GotConnInfo) { connected.Store(true) },
		GotFirstResponseByte: func() { answered.Store(true) },
		WroteHeaders:         func() { written.Add(1) },
		WroteHeaderField: func(name string, _ []string) {
			// HTTP/2 silently repeats a request without a body. By now it has decided to send none.
			if name == ":method" && !hasBody(once) {
				once.Body = io.NopCloser(strings.NewReader(""))
			}
		},
	})
	once = request.WithContext(ctx)
	once.Body = body
	base := cmp.Or(t.Base, http.DefaultTransport)
	_, plain := base.(*http.Transport)
	if plain {
		once.GetBody = nil
	}
	response, err := base.RoundTrip(once)
	switch {
	case err == nil && response != nil:
		if response.Request == once {
			response.Request = request
		}
	case err == nil: // http.Client reports it
	case errors.Is(context.Cause(ctx), ErrLost):
		err = ErrLost
	case ctx.Err() == nil && connected.Load() && !answered.Load():
		// A custom transport may return before it has stopped writing
		safe = written.Load() == 0 && plain || written.Load() <= 1 && unprocessed.MatchString(err.Error())
	}
	return response, safe, err
}
