package worker

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"writ/base/httponce"
	"writ/base/socket"
	"writ/base/workerproto"
)

// SendHTTP is client.Do for a sink function. If no connection was made, the request has certainly had no effect, and
// the error is that of [NoConnection]: return it, and the call can still expire at its deadline. Any other error leaves
// the outcome unknown. Use SendHTTP only for a function's first request that has an effect.
//
// Unlike client.Do, it repeats only a request that the server has certainly not processed, as HTTP/2 can prove. It fails
// instead of turning a request into a GET after a 301, and passes no credentials on to an unrelated host. Once it has
// followed a 302 or 303, [NotYet] leaves the outcome unknown. Give the request the function's context, or
// that applies to all calls that are running.
//
// It sends no further requests on a connection that has acknowledged nothing for ten seconds, but leaves it open for
// those that are waiting.
func SendHTTP(client *http.Client, request *http.Request) (*http.Response, error) {
	// The error alone does not tell: after a redirect, the client connects again, and that can fail.
	var sought, connected atomic.Bool
	ctx, cancel := context.WithCancelCause(request.Context()) // the response's body needs it until the function ends
	patience := socket.ConnectTimeout                         // it must end before the sink's timeout, which puts a call in doubt
	if end, ok := ctx.Deadline(); ok {
		patience = min(patience, time.Until(end)/2)
	}
	giveUp := time.AfterFunc(patience, func() {
		if sought.Load() && !connected.Load() {
			cancel(errors.New("timed out"))
		}
	})
	defer giveUp.Stop()
	careful := *client
	careful.CheckRedirect = checkRedirect(client.CheckRedirect)
	careful.Transport = httponce.Transport{
		Base:      client.Transport,
		Seeking:   func() { sought.Store(true) }, // a custom transport may report nothing
		Connected: func() { connected.Store(true) },
		Unprocessed: func(r *http.Request) {
			if r.Response == nil { // it does not follow a redirect
				connected.Store(false)
				giveUp.Reset(patience)
			}
		},
	}
	response, err := careful.Do(request.WithContext(ctx))
	if err == nil || !sought.Load() || connected.Load() {
		return response, err
	}
	if withURL, ok := errors.AsType[*url.Error](err); ok { // the URL may contain a secret
		err = withURL.Err
	}
	return nil, NoConnection(request.URL.Host + ": " + err.Error())
}

// NoConnection returns the error of a sink function that has made no connection to a host, so that this attempt has had
// no effect. Writ retries with growing pauses until the request's deadline, and reports the sink as failing. Use it only
// if the client sends each request once: otherwise a refused retry can hide a request that has arrived.
func NoConnection(host string) error {
	why := &workerproto.NotYet{Pause: time.Second.Microseconds(), Reason: "NO_CONNECTION", Message: cut(host), Unreachable: true}
	return &decisionError{why.Reason + " " + why.Message, workerproto.Result{NotYet: why}}
}
