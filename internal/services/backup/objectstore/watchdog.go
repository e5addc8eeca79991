package objectstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

// errStalled marks a request that was given up because no bytes moved.
var errStalled = errors.New("no progress")

// exchange sends a request, and returns the response with up to rangeBytes of its body. It fails with
// errStalled if no byte is sent or received for the duration of patience.
func exchange(client *http.Client, req *http.Request, patience time.Duration) (res *http.Response, body []byte, err error) {
	ctx, cancel := context.WithCancelCause(req.Context())
	defer cancel(nil)
	watchdog := time.AfterFunc(patience, func() { cancel(errStalled) })
	defer watchdog.Stop()
	moved := func() { watchdog.Reset(patience) }

	var used atomic.Pointer[net.Conn]
	req = req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GotConn:              func(got httptrace.GotConnInfo) { used.Store(&got.Conn) },
		GotFirstResponseByte: moved,
	}))
	if req.ContentLength > 0 {
		req.Body = watchedBody{req.Body, moved}
		req.GetBody = nil // the transport would repeat the request with a body that is not watched
	}
	if res, err = client.Do(req); err == nil {
		defer res.Body.Close()
		body, err = io.ReadAll(io.LimitReader(watchedBody{res.Body, moved}, rangeBytes))
	}
	if err == nil || !errors.Is(context.Cause(ctx), errStalled) {
		return res, body, err
	}
	// Make the next attempt connect again. HTTP/2 would reuse this connection, and a firewall that has
	// forgotten it has probably forgotten the idle ones too.
	if conn := used.Load(); conn != nil {
		_ = (*conn).Close()
	}
	client.CloseIdleConnections()
	return nil, nil, fmt.Errorf("the S3 request %s %s made %w for %v", req.Method, req.URL.Path, errStalled, patience)
}

// watchedBody calls moved whenever it has been read.
type watchedBody struct {
	io.ReadCloser
	moved func()
}

func (b watchedBody) Read(p []byte) (int, error) {
	defer b.moved()
	return b.ReadCloser.Read(p)
}
