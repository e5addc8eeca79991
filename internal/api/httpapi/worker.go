package httpapi

import (
	"cmp"
	"io"
	"net/http"
	"strings"

	"writ/actors/apps/remote"
	"writ/base/model"
	"writ/base/workerproto"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
)

// worker authorizes a worker process, and hands its connection to the worker pool. It returns when the
// connection ends. At shutdown, [API.Drain] waits for the calls in progress, but not for workers'
// connections. Those must stay open until the calls have finished.
func (a *API) worker(w http.ResponseWriter, r *http.Request, p Port) {
	r = r.WithContext(gateway.WithPeer(r.Context(), r.RemoteAddr))
	peer, err := a.admitWorker(w, r, p)
	if err != nil {
		a.fail(w, r, err)
		return
	}
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		a.fail(w, r, invalid(http.StatusBadRequest, "a worker must connect with HTTP/1.1"))
		return
	}
	// Ignore a write error. The worker pool's first write on this connection would fail too, and the pool
	// then closes it.
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: "+workerproto.Upgrade+"\r\n\r\n")
	a.cfg.Workers.Serve(conn, buffered, peer)
}

func (a *API) admitWorker(w http.ResponseWriter, r *http.Request, p Port) (peer remote.Peer, err error) {
	if !p.Commands {
		return peer, invalid(http.StatusNotFound, "this port does not serve workers: start the node with --http-api on, or use the address given there")
	}
	if err := a.cfg.Browsers.admit(w, r); err != nil {
		return peer, err
	}
	if _, _, err := a.authenticate(w, r); err != nil {
		return peer, err
	}
	query := r.URL.Query()
	peer = remote.Peer{App: query.Get("app"), Manifest: query.Get("manifest"), Name: query.Get("name"), Functions: query.Has("functions")}
	peer.LibraryVersion = libraryVersion(query.Get("library_version"))
	peer.Takeovers = query.Has("takeovers")
	peer.Reports = query.Has("reports")
	peer.Leaving = query.Has("leaving")
	access := &workerAccess{header: r.Header.Clone(), identify: func(h http.Header) (auth.Identity, error) {
		_, id, err := a.cfg.Service.Authenticate(r.Context(), h.Values)
		return id, err
	}}
	peer.Recheck, peer.Renew = access.recheck, access.renew
	if peer.MayKind, err = peer.Recheck(); err != nil {
		return peer, err
	}
	if r.Method != http.MethodGet || r.Header.Get("Upgrade") != workerproto.Upgrade {
		return peer, invalid(http.StatusBadRequest, "this path is for workers, which send GET with the header Upgrade: %s", workerproto.Upgrade)
	}
	for _, value := range []string{peer.App, peer.Manifest, peer.Name} {
		if value == "" || len(value) > 255 || strings.ContainsFunc(value, isUnprintable) {
			return peer, invalid(http.StatusBadRequest, "the parameters app, manifest and name must each have 1 to 255 printable ASCII characters")
		}
	}
	return peer, nil
}

// workerAccess holds the token of a worker's connection. One goroutine uses it at a time.
type workerAccess struct {
	identify func(http.Header) (auth.Identity, error)
	header   http.Header // has the current token
	tenant   string      // that token's own, as of the latest check
	ended    error       // set by a renewal that the connection must not survive
}

// recheck implements [remote.Peer.Recheck].
func (w *workerAccess) recheck() (mayKind func(string) bool, _ error) {
	id, err := w.identify(w.header)
	if err = cmp.Or(w.ended, err, id.AllowWork()); err != nil {
		return nil, err
	}
	w.tenant = id.OwnTenant()
	return id.MayKind, nil
}

// renew implements [remote.Peer.Renew]. It takes any valid token, so that the former one's permissions end at once.
func (w *workerAccess) renew(token string) error {
	header := w.header.Clone()
	header.Set("Authorization", "Bearer "+token)
	id, err := w.identify(header)
	switch {
	case err != nil && model.ReasonOf(err) == model.Denied:
		w.ended = err
	case err != nil:
		return err
	case id.OwnTenant() != w.tenant:
		w.ended = model.Errorf(model.Denied, "the new token belongs to the tenant %q, and the connection to %q: connect again", id.OwnTenant(), w.tenant)
	}
	w.header = header
	return nil
}

func isUnprintable(c rune) bool { return c < ' ' || c > '~' }

// libraryVersion returns what is shown of a worker's version. It is only information, so a bad one refuses no worker.
func libraryVersion(reported string) string {
	const maxBytes = 64
	if strings.ContainsFunc(reported, isUnprintable) {
		return ""
	}
	return strings.Clone(reported[:min(len(reported), maxBytes)])
}
