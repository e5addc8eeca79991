package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/base/socket"
	"writ/internal/api/httpapi"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/console"
)

// WebConfig configures the HTTP API, webhooks and profiles.
type WebConfig struct {
	// API is "on" to serve the API on the HTTP port, "off", or a separate address to serve it on. The default
	// is "on" only if the node has tokens, because the HTTP port may be reachable from a network that must
	// not send commands.
	API string
	// Origins lists the web origins that may call the API. Hosts lists additional host names by which clients
	// may address this node.
	Origins, Hosts []string
	// Hooks is a separate address for webhooks. By default they use the HTTP port.
	Hooks string
	// Profiles controls access to /debug/pprof/ on the HTTP port. "on" (the default) requires the permission
	// "view" or "operate" if the node has tokens, "public" requires no token, and "off" disables profiles.
	Profiles string
}

// serveProfiles adds Go's profiles to the HTTP port.
func (c WebConfig) serveProfiles(mux *http.ServeMux, api *httpapi.API) {
	for path, handler := range map[string]http.HandlerFunc{"": pprof.Index, "profile": pprof.Profile, "trace": pprof.Trace} {
		switch pattern := "GET /debug/pprof/" + path; c.Profiles {
		case "off":
		case "public":
			mux.Handle(pattern, handler)
		default:
			mux.Handle(pattern, api.ForOperators(handler))
		}
	}
}

// apiPlace returns where the HTTP API is served. The first result is true if it shares the node's HTTP port.
// The second is the API's separate address, if it has one. The results false and "" mean that the API is off.
func (c Config) apiPlace() (shared bool, own string) {
	switch strings.ToLower(c.Web.API) {
	case "":
		return c.Tokens != "", ""
	case "on", "true":
		return true, ""
	case "off", "false":
		return false, ""
	}
	return false, c.Web.API
}

func (c Config) browsers() httpapi.Browsers {
	machine, _ := os.Hostname() // ignore the error: the machine's host name is then simply not among the allowed hosts
	return httpapi.Browsers{Origins: c.Web.Origins, Hosts: append([]string{machine, c.Advertise}, c.Web.Hosts...), Tokens: c.Tokens != ""}
}

func (c Config) checkWeb() error {
	errs := []error{c.browsers().Validate()}
	_, own := c.apiPlace()
	if _, _, err := net.SplitHostPort(own); own != "" && err != nil {
		errs = append(errs, fmt.Errorf("http api %q: give on, off, host:port or :port", own))
	}
	if _, _, err := net.SplitHostPort(c.Web.Hooks); c.Web.Hooks != "" && err != nil {
		errs = append(errs, fmt.Errorf("hooks address %q: give host:port or :port", c.Web.Hooks))
	}
	if !slices.Contains([]string{"", "on", "public", "off"}, c.Web.Profiles) {
		errs = append(errs, fmt.Errorf("profiles %q: give on, public or off", c.Web.Profiles))
	}
	return errors.Join(errs...)
}

// web holds the node's HTTP API and its HTTP ports. Each port is keyed by the name of the flag that sets its
// address.
type web struct {
	api   *httpapi.API
	local *grpc.ClientConn // the console's in-process connection
	ports map[string]webPort
}

type webPort struct {
	server   *http.Server
	listener net.Listener
}

func (n *Node) openWeb(health *http.ServeMux) error {
	local, err := n.server.Local(grpc.WithDefaultServiceConfig(adminclient.Retries))
	if err != nil {
		return err
	}
	api := httpapi.New(httpapi.Config{
		Service: n.entities, Catalog: n.lists, Registry: n.local.Registry, Limits: n.cfg.Limits.Gateway, Browsers: n.cfg.browsers(), Version: Version, Workers: n.workers,
		ObserveBatched: n.metrics.ObserveBatched,
		Reserve:        n.reserveForJSON,
		Console:        console.New(console.Config{Conn: local, Registry: n.local.Registry, Node: n.cfg.ID, Cluster: n.cfg.Cluster, Version: Version}),
	})
	n.metrics.CollectWorkers(n.workers, n.apps)
	n.cfg.Web.serveProfiles(health, api)
	n.openTenants(api.Connections())
	health.Handle("GET /metrics", n.metricsHandler(api))
	shared, own := n.cfg.apiPlace()
	first, hooks := httpapi.Port{Commands: shared, Other: health}, httpapi.Port{Webhooks: n.sources}
	if n.cfg.Web.Hooks == "" {
		first.Webhooks = hooks.Webhooks
	}
	n.web = web{api, local, map[string]webPort{"http": {api.Server(first), n.listeners.http}}}
	return errors.Join(n.web.listen("http-api", own, httpapi.Port{Commands: true}), n.web.listen("hooks", n.cfg.Web.Hooks, hooks))
}

func (w web) listen(name, addr string, serves httpapi.Port) error {
	if addr == "" {
		return nil
	}
	l, err := socket.Listen(addr)
	if err != nil {
		return fmt.Errorf("%s address %s: %w; it needs a port of its own", name, addr, err)
	}
	w.ports[name] = webPort{w.api.Server(serves), l}
	return nil
}

// WebAddresses returns the addresses of the HTTP API and of webhooks. Each is the HTTP port unless it has a
// separate address.
func (n *Node) WebAddresses() (api, hooks string) {
	address := func(name string) string {
		if port, own := n.web.ports[name]; own {
			return port.listener.Addr().String()
		}
		return n.listeners.http.Addr().String()
	}
	return address("http-api"), address("hooks")
}

func (w web) drain(ctx context.Context) { w.api.Drain(ctx, w.close) }

func (w web) close() {
	if w.local != nil {
		_ = w.local.Close()
	}
	for _, port := range w.ports {
		_ = port.server.Close()
		_ = port.listener.Close() // in case the server never started
	}
}

func (n *Node) reserveForJSON(ctx context.Context, owner model.Ref, bytes int64) (release func(), err error) {
	p := n.local.Parts()
	if p == nil {
		return nil, model.Errorf(model.NotExecuted, "the node is still starting: retry")
	}
	return p.Runtime.ReserveForJSON(ctx, owner, bytes)
}
