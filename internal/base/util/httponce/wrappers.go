package httponce

import (
	"io"
	"net/http"
	"reflect"
	"sync"
	"sync/atomic"
)

// A transport that wraps that of net/http may need Request.GetBody, for example to sign the request. So it keeps that
// function until it has been seen to succeed without it.

// maxWrappers limits the entries of independent.
const maxWrappers = 1024

// wrapper is a type of transport in its use for one host.
type wrapper struct {
	transport reflect.Type
	host      string
}

// independent holds the wrappers that need no GetBody.
var independent struct { //nolint:gochecknoglobals // callers pass a client of their own with each request
	sync.Mutex
	wrappers map[wrapper]bool
}

// hideGetBody removes a request's GetBody, unless its transport may need it. Pass the response to the result.
func hideGetBody(transport http.RoundTripper, request *http.Request) (learn func(*http.Response)) {
	w := wrapper{reflect.TypeOf(transport), request.URL.Host}
	independent.Lock()
	defer independent.Unlock()
	getBody := request.GetBody
	if _, plain := transport.(*http.Transport); plain || getBody == nil || independent.wrappers[w] {
		request.GetBody = nil
		return func(*http.Response) {}
	}
	var needed atomic.Bool
	needed.Store(!hasBody(request)) // such a request shows nothing
	request.GetBody = func() (io.ReadCloser, error) {
		needed.Store(true)
		return getBody()
	}
	return func(response *http.Response) {
		if needed.Load() || response.ProtoMajor != 2 {
			return
		}
		independent.Lock()
		defer independent.Unlock()
		if independent.wrappers == nil || len(independent.wrappers) >= maxWrappers {
			independent.wrappers = map[wrapper]bool{}
		}
		independent.wrappers[w] = true
	}
}
