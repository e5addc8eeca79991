package console

import (
	"context"
	"embed"
	"encoding/json"
	"io/fs"
	"net/http"
	"net/url"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/tools/adminclient"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

//go:embed page
var page embed.FS

// policy is the Content-Security-Policy. It lets the page load only its own files. It also enforces the
// browser's Trusted Types feature, and lets no script create such values, so the browser refuses to parse any
// string as HTML.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// ownHeader is an HTTP header that every request for data must have. It keeps pages of other origins out:
// they would need a CORS preflight to send it, and the console never grants one.
//
// The token is in a header too, because a cookie would also be sent to every other port of the host.
const ownHeader = "Writ-Console"

const maxRequestBytes = 1 << 20

// Config holds what the console needs.
type Config struct {
	// Conn is a connection to this node's own gRPC server.
	Conn                   grpc.ClientConnInterface
	Registry               *model.Registry
	Node, Cluster, Version string
}

type console struct {
	Config
	admin    nodev1.AdminServiceClient
	security nodev1.SecurityServiceClient
	catalog  writv1.CatalogServiceClient
}

type object = map[string]any

// New returns the handler for / and /console/. The caller must check the Host header and limit the duration
// of requests.
func New(cfg Config) http.Handler {
	cfg.Conn = adminclient.GuardPreviews(cfg.Conn)
	c := &console{cfg, nodev1.NewAdminServiceClient(cfg.Conn), nodev1.NewSecurityServiceClient(cfg.Conn), writv1.NewCatalogServiceClient(cfg.Conn)}
	files, _ := fs.Sub(page, "page") // the name is valid
	mux := http.NewServeMux()
	// The location is relative, so that it keeps a proxy's path prefix. http.Redirect would make it absolute.
	for _, path := range []string{"/{$}", "/console"} {
		mux.HandleFunc("GET "+path, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "console/")
			w.WriteHeader(http.StatusFound)
		})
	}
	mux.Handle("GET /console/", http.StripPrefix("/console/", http.FileServerFS(files)))
	for name, view := range map[string]call{
		"caller": c.caller, "activity": c.activity, "orders": c.orders, "application": c.application, "failures": c.failures,
		"entities": c.entities, "entity": c.entity, "query": c.query, "explain": c.explain, "projections": c.projections,
		"commands": c.commands, "journal": c.journal, "sources": c.sources, "source": c.source, "tenants": c.tenants,
		"jobs": c.jobs, "job": c.job, "apps": c.apps, "saga": c.saga, "lane": c.lane, "preview": c.preview,
		"overview": c.withStatus(c.overview), "shards": c.withStatus(c.shards), "storage": c.withStatus(c.storage),
		"lanes": c.withStatus(c.lanes), "timers": c.withStatus(c.timers), "sagas": c.withStatus(c.sagas),
	} {
		mux.Handle("GET /console/api/"+name, view)
	}
	mux.Handle("POST /console/api/preview", call(c.preview)) // a receiver's reply does not belong in a URL
	mux.Handle("POST /console/api/repair", call(c.repair))
	guarded := http.NewCrossOriginProtection().Handler(http.MaxBytesHandler(mux, maxRequestBytes))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		h.Set("Content-Security-Policy", policy)
		h.Set("X-Content-Type-Options", "nosniff")
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Referrer-Policy", "no-referrer")
		h.Set("Cache-Control", "no-store")
		guarded.ServeHTTP(w, r)
	})
}

// call is an HTTP handler that responds with JSON. It gets the caller's token in its context, and the request's
// parameters.
type call func(context.Context, url.Values) (any, error)

func (c call) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, err := c.run(r)
	w.Header().Set("Content-Type", "application/json")
	if err != nil {
		w.WriteHeader(statusOf(err))
		answer = object{"detail": adminclient.Plain(err.Error())}
	}
	_ = json.NewEncoder(w).Encode(answer) // the browser may be gone
}

func (c call) run(r *http.Request) (any, error) {
	if r.Header.Get(ownHeader) == "" {
		return nil, status.Error(codes.PermissionDenied, "only the console's own page may call this endpoint: programs should use gRPC or /v1/")
	}
	if err := r.ParseForm(); err != nil {
		return nil, invalid("the request cannot be read: %v", err)
	}
	return c(metadata.NewOutgoingContext(r.Context(), metadata.MD{"authorization": r.Header.Values("Authorization"), rpc.FromHeader: {r.RemoteAddr}}), r.Form)
}

func statusOf(err error) int {
	switch status.Code(err) {
	case codes.Unauthenticated:
		return http.StatusUnauthorized
	case codes.PermissionDenied:
		return http.StatusForbidden
	case codes.InvalidArgument, codes.FailedPrecondition, codes.NotFound:
		return http.StatusBadRequest
	default:
		return http.StatusServiceUnavailable
	}
}

func invalid(format string, args ...any) error {
	return status.Errorf(codes.InvalidArgument, format, args...)
}
