package httpapi

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/apps/remote"
	"writ/base/model"
	"writ/base/rpc"
	"writ/base/syncutil"
	"writ/base/workerproto"
	"writ/internal/api/auth"
	"writ/internal/api/gate"
	"writ/internal/api/gateway"
)

const (
	// callTimeout limits a call, because an HTTP request carries no deadline. It also limits reading the
	// request and writing the response.
	callTimeout = 30 * time.Second
	// idleTimeout is how long an idle connection stays open. It is longer than the idle timeouts of common
	// proxies, so that the proxy closes first. Otherwise the proxy could send a request on a connection that
	// this node is closing.
	idleTimeout = 11 * time.Minute
	headerBytes = 64 << 10
	// minWait is the lowest value allowed for the query parameter "wait". With a lower value, ordinary
	// commands would time out.
	minWait = 100 * time.Millisecond
	// answerGrace is how long interrupted calls get to send their answers before the ports are closed.
	answerGrace = 500 * time.Millisecond
)

// Config holds what an [API] needs.
type Config struct {
	Service  *gateway.EntityService
	Catalog  *gateway.CatalogService
	Registry *model.Registry
	Limits   rpc.Limits
	Browsers Browsers
	// Console serves / and /console/; it may be nil.
	Console http.Handler
	// Workers takes over the connections that workers open to the HTTP API. It may be nil.
	Workers *remote.Pool
	// ObserveBatched is called for each command of a batch, with the status that it would have got alone. It may be nil.
	ObserveBatched func(status int, took time.Duration)
	// Reserve waits until the node has the memory for a conversion from or to JSON. It may be nil.
	Reserve func(ctx context.Context, owner model.Ref, bytes int64) (release func(), err error)
	// Version is the binary's version.
	Version string
}

// API serves Writ's HTTP API, on any number of ports. It is safe for concurrent use.
type API struct {
	cfg         Config
	connections *gate.Connections
	// base is the parent of every request's context. Calling the field "interrupt" cancels it.
	base      context.Context //nolint:containedctx // the lifetime of the API
	interrupt context.CancelFunc
	// waiting is the size of the messages that wait for Config.Reserve.
	waiting atomic.Int64

	mu       sync.Mutex
	stopping bool // once it is set, new calls are refused
	calls    sync.WaitGroup
}

// New returns an API that serves no port yet.
func New(cfg Config) *API {
	a := &API{cfg: cfg, connections: cfg.Service.NewConnections()}
	a.base, a.interrupt = context.WithCancel(context.Background())
	return a
}

// Connections returns the connection limiter that all HTTP ports share. Wrap each port's listener with its
// Listen method.
func (a *API) Connections() *gate.Connections { return a.connections }

func connOf(r *http.Request) *gate.Conn {
	local, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return gate.ConnAt(local)
}

// Port says what one port serves.
type Port struct {
	// Commands enables the client API under /v1/.
	Commands bool
	// Webhooks receives the requests under /in/. It may be nil.
	Webhooks Receiver
	// Other gets all other paths; it may be nil.
	Other http.Handler
}

// Server returns the HTTP server for a port. It does not use ServeMux, which cleans paths:
// /v1/account//Deposit, which lacks an id, would become a read of the account "Deposit".
func (a *API) Server(p Port) *http.Server {
	handle := func(w http.ResponseWriter, r *http.Request) {
		conn := connOf(r)
		conn.Begin()
		defer conn.End()
		first, rest := splitPath(r)
		switch {
		case first == "v1" && p.Commands:
			a.serve(w, r, func(r *http.Request) error { return a.client(w, r, rest) })
		case first == "v1":
			refuse(w, refusalOf(r, invalid(http.StatusNotFound, "this port does not serve the HTTP API: start the node with --http-api on, or use the address given there")))
		case (first == "console" || r.URL.Path == "/" && p.Commands) && a.cfg.Console != nil:
			a.console(w, r, p)
		case r.URL.Path == workerproto.Path && a.cfg.Workers != nil:
			a.worker(w, r, p)
		case first == "in" && p.Webhooks != nil:
			a.serveWebhook(w, r, p.Webhooks, rest)
		case p.Other != nil:
			p.Other.ServeHTTP(w, r)
		default:
			refuse(w, invalid(http.StatusNotFound, "there is nothing at this path"))
		}
	}
	return &http.Server{
		Handler:           http.HandlerFunc(handle),
		BaseContext:       func(net.Listener) context.Context { return a.base },
		ReadHeaderTimeout: 5 * time.Second, IdleTimeout: idleTimeout, MaxHeaderBytes: headerBytes,
	}
}

// splitPath splits a request's path after the first segment, and keeps its percent-encoding. It prefers
// RawPath, because EscapedPath turns %2F into "/" if the path also has a character that Go would escape, such
// as "|".
func splitPath(r *http.Request) (first, rest string) {
	first, rest, _ = strings.Cut(strings.TrimPrefix(cmp.Or(r.URL.RawPath, r.URL.EscapedPath()), "/"), "/")
	return first, rest
}

// authenticate identifies the caller. The first authenticated request on a connection also makes that
// connection count against the caller's connection limit.
func (a *API) authenticate(w http.ResponseWriter, r *http.Request) (context.Context, auth.Identity, error) {
	ctx, id, err := a.cfg.Service.Authenticate(r.Context(), r.Header.Values)
	if id.Tenant != "" {
		w.Header().Set(tenantHeader, url.PathEscape(id.Tenant))
	}
	if err != nil {
		w.Header().Set("WWW-Authenticate", "Bearer")
		return ctx, id, err
	}
	if err = connOf(r).Assign(id); err != nil {
		w.Header().Set("Connection", "close")
	}
	return ctx, id, err
}

// ForOperators wraps a handler so that only operators can call it. If the cluster has no tokens, every caller
// counts as an operator.
func (a *API) ForOperators(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, id, err := a.authenticate(w, r)
		if err == nil && !id.IsOperator() {
			err = id.Allow(auth.View, "")
		}
		if err != nil {
			a.fail(w, r.WithContext(gateway.WithPeer(r.Context(), r.RemoteAddr)), err)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// IsFromOperator reports whether [API.ForOperators] would let a request pass. It neither counts nor logs a refusal.
func (a *API) IsFromOperator(r *http.Request) bool {
	_, id, err := a.cfg.Service.Authenticate(r.Context(), r.Header.Values)
	return err == nil && (id.IsOperator() || id.Allow(auth.View, "") == nil)
}

// fail answers with an error.
func (a *API) fail(w http.ResponseWriter, r *http.Request, err error) {
	if model.ReasonOf(err) == model.Unauthenticated {
		w.Header().Set("Connection", "close")
	}
	a.cfg.Service.NoteRefusal(r.Context(), cmp.Or(CallName(r), r.Pattern, "other"), err)
	if !a.askToReconnect(w, r, err) {
		refuse(w, refusalOf(r, err))
	}
}

func (a *API) serve(w http.ResponseWriter, r *http.Request, call func(*http.Request) error) {
	a.cfg.Service.Pace()
	// Set the deadlines per request, because server-wide timeouts would also cut off long pprof requests on
	// this port. The server resets the deadlines for the next request.
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(time.Now().Add(callTimeout + time.Second))
	_ = control.SetWriteDeadline(time.Now().Add(2 * callTimeout))
	if err := a.enter(); err != nil {
		w.Header().Set("Connection", "close")
		a.fail(w, r, err)
		return
	}
	defer a.calls.Done()
	ctx, cancel := context.WithTimeout(gateway.WithPeer(connOf(r).Context(r.Context()), r.RemoteAddr), callTimeout)
	defer cancel()
	r = r.WithContext(ctx)
	if err := call(r); err != nil {
		a.fail(w, r, err)
	}
	_ = control.Flush() // flush now, because the port may be closed as soon as Drain returns
}

// enter registers a call as in progress, so that Drain waits for it. It returns NOT_EXECUTED if the node is
// stopping.
func (a *API) enter() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.stopping {
		return model.Errorf(model.NotExecuted, "the node is stopping: retry with the same key, at another node").Retry(time.Second)
	}
	a.calls.Add(1)
	return nil
}

// Drain refuses new calls and waits for those in progress. If ctx ends first, it interrupts them, so
// that they answer with an unknown outcome. If some still run after that, it calls breakOff, which must close
// the servers. It returns when all calls have ended.
func (a *API) Drain(ctx context.Context, breakOff func()) {
	a.mu.Lock()
	a.stopping = true
	a.mu.Unlock()
	drained, done := context.WithCancel(context.Background())
	defer done()
	defer context.AfterFunc(ctx, func() {
		a.interrupt()
		if syncutil.Sleep(drained, answerGrace) {
			breakOff()
		}
	})()
	a.calls.Wait()
}
