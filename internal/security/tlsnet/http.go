package tlsnet

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"slices"
)

type connKey struct{}

// Guard has the server of an [HTTP] port refuse plain requests, but for the paths of probes,
// which know no authority and carry no secret.
func (n *Network) Guard(server *http.Server, probes ...string) {
	if n == nil {
		return
	}
	next := server.Handler
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, _ := r.Context().Value(connKey{}).(*conn)
		switch secure, ok := c.wire.(*tls.Conn); {
		case ok:
			r.TLS = new(secure.ConnectionState())
		case slices.Contains(probes, r.URL.Path):
			w.Header().Set("Connection", "close")
		case n.optional:
			n.track(c)
		default: // no redirect, with which a caller would never notice that its token travels openly
			w.Header().Set("Connection", "close")
			http.Error(w, "this node requires TLS: use https://", http.StatusBadRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}
