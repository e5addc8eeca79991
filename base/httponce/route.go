package httponce

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/socket"
)

const (
	// maxDiversions is how many tries are taken off one lost connection before it counts as impossible to retire. Each
	// retires it with a chance of one half, unless a write to it hangs.
	maxDiversions = 32
	// addressPatience is how long net/http may try the first address of a name. It would take minutes to try the next.
	addressPatience = time.Second
	// forgetAfter is how long a suspect connection is remembered.
	forgetAfter = 20 * time.Minute
)

var (
	errConnectionLost = errors.New("the connection is lost, and cannot be replaced yet")
	errSlowAddress    = errors.New("the first address does not answer")
)

// suspects maps HTTP/2 connections to their *suspicion.
var suspects sync.Map //nolint:gochecknoglobals // the connections belong to the users' transports

type suspicion struct {
	since      time.Time // when a request first found it stalled, or of unknown state, after the last response
	diversions atomic.Int32
	expiry     *time.Timer
}

func suspect(conn net.Conn) *suspicion {
	fresh := &suspicion{since: time.Now(), expiry: time.AfterFunc(forgetAfter, func() { suspects.Delete(conn) })}
	s, known := suspects.LoadOrStore(conn, fresh)
	if known {
		fresh.expiry.Stop()
	}
	return s.(*suspicion)
}

func acquit(conn net.Conn) {
	if s, ok := suspects.LoadAndDelete(conn); ok {
		s.(*suspicion).expiry.Stop()
	}
}

// lost reports whether a request on an HTTP/2 connection has gone unacknowledged for too long. If TCP's state
// cannot be read, only responses count, so a slow server gets a new connection now and then.
func lost(conn net.Conn) bool {
	d, known := socket.DeliveryOf(conn)
	if known && !d.Stalled {
		return false
	}
	return max(d.Silence, time.Since(suspect(conn).since)) >= socket.LostAfter
}

func isHTTP2(conn net.Conn) bool {
	secure, ok := conn.(interface{ ConnectionState() tls.ConnectionState })
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}

// usesOnlyHTTP2 reports whether a transport speaks HTTP/2 even without TLS.
func usesOnlyHTTP2(base http.RoundTripper) bool {
	t, ok := base.(*http.Transport)
	return ok && t.Protocols != nil && t.Protocols.UnencryptedHTTP2() && !t.Protocols.HTTP1()
}

// route keeps one request away from lost connections and dead addresses. It diverts a try by cancelling it before
// anything is written. It never closes a shared connection, on which a request that has arrived may be waiting.
type route struct {
	base http.RoundTripper
	// retire is the next try's Request.Close, which makes net/http stop using the connection that the try gets.
	retire bool
	// detoured is set once base is a transport of this request's own.
	detoured bool
}

// watch observes one try.
type watch struct {
	base   http.RoundTripper
	cancel context.CancelCauseFunc
	// stallCheck is the time after which a request on an HTTP/1 connection must have been acknowledged.
	stallCheck time.Duration

	mu        sync.Mutex
	conn      net.Conn
	reused    bool
	accepted  bool // a server has accepted a new connection
	timer     *time.Timer
	ended     bool
	diversion error
}

// watch returns the context of a try, and what observes it.
func (r *route) watch(ctx context.Context) (context.Context, *watch) {
	w := &watch{base: r.base, stallCheck: socket.LostAfter / 2}
	if end, ok := ctx.Deadline(); ok {
		w.stallCheck = min(w.stallCheck, time.Until(end)/2)
	}
	ctx, w.cancel = context.WithCancelCause(ctx)
	return ctx, w
}

// usesStandardDialer reports whether a transport dials with a net.Dialer, which tries the addresses of a family in turn.
func usesStandardDialer(base http.RoundTripper) bool {
	t, ok := base.(*http.Transport)
	if !ok || t.DialTLSContext != nil || t.Dial != nil || t.DialTLS != nil { //nolint:staticcheck // users may set them
		return false
	}
	isDialer := reflect.ValueOf(t.DialContext).Pointer() == reflect.ValueOf(new(net.Dialer).DialContext).Pointer()
	return t.DialContext == nil || isDialer
}

// resolved diverts the try if a name has several addresses of one family, and no connection follows.
func (w *watch) resolved(info httptrace.DNSDoneInfo) {
	v4 := 0
	for _, a := range info.Addrs {
		if a.IP.To4() != nil {
			v4++
		}
	}
	if max(v4, len(info.Addrs)-v4) < 2 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.conn == nil {
		w.after(addressPatience, func() {
			if w.conn == nil && !w.accepted {
				w.divert(errSlowAddress)
			}
		})
	}
}

func (w *watch) connected(_, _ string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.accepted = w.accepted || err == nil
}

// after replaces the timer. It calls f with the lock held, unless the try has ended.
func (w *watch) after(d time.Duration, f func()) {
	if w.timer != nil {
		w.timer.Stop()
	}
	w.timer = time.AfterFunc(d, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !w.ended {
			f()
		}
	})
}

func (w *watch) divert(why error) {
	w.diversion = why
	w.cancel(why)
}

func (w *watch) diverted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.diversion != nil
}

func (w *watch) gotConn(info httptrace.GotConnInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := w.conn == nil
	w.conn, w.reused = info.Conn, info.Reused
	switch {
	case isHTTP2(info.Conn), usesOnlyHTTP2(w.base):
		if first && w.diversion == nil && lost(info.Conn) {
			w.divert(errConnectionLost)
		}
	case w.diversion != nil:
		_ = info.Conn.Close() // HTTP/1 writes before it looks at the context
	case info.Reused:
		w.after(w.stallCheck, func() {
			if d, _ := socket.DeliveryOf(info.Conn); d.Stalled {
				go closeIdle(w.base)
			}
		})
	}
}

// closeIdle closes the idle connections, which have probably met the same fate as a lost one.
//
// Busy ones stay open, because a payment that has arrived may be waiting for its reply.
func closeIdle(base http.RoundTripper) {
	if t, ok := base.(interface{ CloseIdleConnections() }); ok {
		t.CloseIdleConnections()
	}
}

// end records the result of a try. If the try was diverted, it prepares the next one, and reports whether there is any.
func (r *route) end(w *watch, answered, broken bool) (again bool) {
	w.mu.Lock()
	w.ended = true
	if w.timer != nil {
		w.timer.Stop()
	}
	conn, reused, diversion := w.conn, w.reused, w.diversion
	w.mu.Unlock()
	switch {
	case errors.Is(diversion, errSlowAddress):
		return r.detour(true)
	case diversion != nil:
		r.retire = true
		return suspect(conn).diversions.Add(1) < maxDiversions || r.detour(false)
	case answered && conn != nil:
		acquit(conn)
	case broken && reused:
		closeIdle(r.base)
	}
	return false
}

// detour gives the request a transport of its own, which can race a name's addresses. It reports whether that is possible.
//
// Offering such a transport to callers would not do, because programs pass their own, with its proxy and certificates.
func (r *route) detour(race bool) bool {
	usual, ok := r.base.(*http.Transport)
	if !ok || r.detoured {
		return false
	}
	own := usual.Clone()
	own.DisableKeepAlives = true
	own.ForceAttemptHTTP2 = own.TLSClientConfig != nil && slices.Contains(own.TLSClientConfig.NextProtos, "h2")
	if own.ForceAttemptHTTP2 {
		own.TLSNextProto = nil // its functions would lead back to the usual transport's connections
	}
	if race {
		own.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
			return socket.Dialer{Connect: usual.DialContext}.Dial(ctx, address)
		}
	}
	r.base, r.detoured = own, true
	return true
}

// keptBody is a body that cannot be read again, and therefore stays open if its try is diverted.
type keptBody struct {
	io.ReadCloser
	watch *watch
	read  atomic.Bool
}

func (b *keptBody) Read(p []byte) (int, error) {
	b.read.Store(true)
	return b.ReadCloser.Read(p)
}

func (b *keptBody) Close() error {
	if b.watch.diverted() {
		return nil
	}
	return b.ReadCloser.Close()
}
