package node

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"writ/base/fault"
	"writ/internal/api/httpapi"
	"writ/internal/node/telemetry"
)

// Readiness is the response of /readyz. It gives a reason for each component and shard that is not ready.
type Readiness struct {
	Ready   bool              `json:"ready"`
	Node    string            `json:"node"`
	Reasons map[string]string `json:"reasons,omitempty"`
	Shards  map[uint32]string `json:"shards,omitempty"`
}

// healthHandler serves the health checks.
func healthHandler(readiness func() Readiness, started, needsRestart func() bool) *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		ok := !needsRestart()
		writeJSON(w, statusOf(ok), map[string]bool{"alive": ok})
	})
	mux.HandleFunc("GET /startupz", func(w http.ResponseWriter, _ *http.Request) {
		ok := started()
		writeJSON(w, statusOf(ok), map[string]bool{"started": ok})
	})
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		r := readiness()
		writeJSON(w, statusOf(r.Ready), r)
	})
	if faults := fault.Handler(); faults != nil { // only in builds with the tag "faults"
		mux.Handle("POST /debug/fault", faults)
		mux.Handle("POST /debug/clock", faults)
	}
	return mux
}

// metricsHandler serves the metrics. If the node has tokens, only operators see the names of tenants. Every other
// request gets their sum, also one with a credential that is meant for a proxy.
func (n *Node) metricsHandler(api *httpapi.API) http.Handler {
	serve := func(summed bool) http.Handler {
		load := prometheus.NewRegistry()
		load.MustRegister(telemetry.TenantLoad{Tenants: n.tenants, Summed: summed})
		return promhttp.HandlerFor(prometheus.Gatherers{n.metrics.Registry, load}, promhttp.HandlerOpts{})
	}
	if n.cfg.Tokens == "" {
		return serve(false)
	}
	named, summed := api.ForOperators(serve(false)), serve(true)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !api.IsFromOperator(r) {
			summed.ServeHTTP(w, r)
			return
		}
		named.ServeHTTP(w, r)
	})
}

func statusOf(ok bool) int {
	if ok {
		return http.StatusOK
	}
	return http.StatusServiceUnavailable
}

func writeJSON(w http.ResponseWriter, status int, v any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	// Ignore the error, which only means that the client has disconnected.
	_ = json.NewEncoder(w).Encode(v)
}

// serveHTTP runs the server until it is shut down.
func serveHTTP(server *http.Server, listener net.Listener) error {
	err := server.Serve(listener)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}
