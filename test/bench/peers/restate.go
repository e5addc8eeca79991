package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"writ/internal/base/util/wait"
	"writ/internal/tools/process"
)

// These name the rows of "make peers-restate", together with a language.
const (
	besideRestate = "Writ, "
	onRestate     = "Restate, "
	withoutTLS    = ", vendor without TLS"
)

// language has both systems' programs for the order. "make peers-restate" installs and builds them.
type language struct {
	name    string
	worker  []string
	service []string // its last argument will be a port
	target  float64  // Writ's rate ÷ Restate's
}

func languages() []language {
	const python, node = "bin/python-restate/bin/python", "bin/node-template"
	const granian = " -B -m granian shop:app --interface asginl --http 2 --no-ws --loop uvloop --log-level error --host 127.0.0.1 --port"
	return []language{
		{"Go", []string{"dist/sagas/worker"}, []string{ownBinary(), "child", "restate"}, 1.9},
		{"TypeScript", []string{node, "dist/sagas/dist/worker.js"}, []string{node, "test/bench/peers/restate/shop.cjs"}, 1.7},
		{"Python", []string{python, "-B", "examples/sagas/python/order.py"}, strings.Fields(python + granian), 1.3},
	}
}

func restateRows() (rows []row) {
	for _, l := range languages() {
		for _, suffix := range []string{"", withoutTLS} {
			rows = append(rows,
				row{besideRestate + l.name + suffix, ordersInOneWorker(l.startWrit, writRoutes(), suffix == "")},
				row{onRestate + l.name + suffix, ordersInOneWorker(l.startRestate, restateRoutes(), suffix == "")})
		}
	}
	return rows
}

func (r results) restateTargets() (targets []target) {
	for _, l := range languages() {
		own, other := besideRestate+l.name, onRestate+l.name
		targets = append(targets,
			target{l.name + " ÷ Restate", r.ratio(own, other, perSecond), "≥", l.target},
			target{l.name + withoutTLS + " ÷ Restate", r.ratio(own+withoutTLS, other+withoutTLS, perSecond), "≥", l.target},
			target{l.name + ": with TLS ÷ without", r.ratio(own, own+withoutTLS, perSecond), "≥", 0.8})
	}
	return targets
}

func restateRoutes() routes { return routes{"/restate/call/", http.MethodPost, "/Read"} }

// ordersInOneWorker measures a system with 64 clients, and audits it.
func ordersInOneWorker(start startShop, api routes, secure bool) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (none figures, _ error) {
		v := startVendor(secure)
		defer v.server.Close()
		if err := os.WriteFile(r.authorities(), v.authorities(), 0o600); err != nil {
			return none, err
		}
		l, shop, err := openShop(ctx, r, start, api, v)
		if err != nil {
			return none, err
		}
		defer shop.client.CloseIdleConnections()
		f, err := l.measure(ctx, shop, 0)
		if err != nil {
			return none, err
		}
		return f, shop.audit(ctx, v)
	}
}

// authorities returns the path of the certificates that the workers trust.
func (r *run) authorities() string { return filepath.Join(r.dir, "authorities.pem") }

// workerEnv returns the environment of both systems' workers.
func (r *run) workerEnv(vendorURL string) []string {
	return []string{
		"VENDOR_URL=" + vendorURL, "SSL_CERT_FILE=" + r.authorities(), "NODE_EXTRA_CA_CERTS=" + r.authorities(), "no_proxy=*",
		"PYTHONPATH=sdk/python:test/bench/peers/restate", "NODE_PATH=bin/npm-restate/node_modules", "NODE_ENV=production",
		"RESTATE_LOGGING=ERROR", "RESTATE_CORE_LOG=error",
	}
}

func (l language) startWrit(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
	r.nodeFlags = []string{"--shards", strconv.Itoa(r.partitions)}
	return shopInWorker(ctx, r, 1, process.Command{Args: l.worker, Env: r.workerEnv(vendorURL)})
}

// restateConfig keeps no journals of finished invocations, which saves Restate work. It syncs before it answers.
const restateConfig = `base-dir = %q
default-num-partitions = %d
default-journal-retention = "0s"
disable-telemetry = true
log-filter = "warn"
listen-mode = "tcp"
advertised-host = "127.0.0.1"
bind-address = %q
ingress.bind-address = %q
admin.bind-address = %q
`

// deployment is a request to register a service with Restate.
type deployment struct {
	URI string `json:"uri"`
}

func (l language) startRestate(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
	if err := requireOnlyLoopback(); err != nil {
		return nil, nil, err
	}
	ingress, admin, service := r.address(), r.address(), r.address()
	path := filepath.Join(r.dir, "restate.toml")
	if err := os.WriteFile(path, fmt.Appendf(nil, restateConfig, r.dir, r.partitions, r.address(), ingress, admin), 0o600); err != nil {
		return nil, nil, err
	}
	_, port, _ := strings.Cut(service, ":")
	_, serverErr := r.start(process.Command{Args: []string{"bin/restate-server", "--no-logo", "--config-file", path}})
	_, serviceErr := r.start(process.Command{Args: slices.Concat(l.service, []string{port}), Env: r.workerEnv(vendorURL)})
	if err := errors.Join(serverErr, serviceErr); err != nil {
		return nil, nil, err
	}
	if err := errors.Join(awaitPort(ctx, service), awaitPort(ctx, ingress)); err != nil {
		return nil, nil, err
	}
	client := pooledClient()
	defer client.CloseIdleConnections()
	return newLoad(r, 0), []string{ingress}, wait.Poll(ctx, "register the service", func(ctx context.Context) error {
		status, body, err := postJSON(ctx, client, "http://"+admin+"/deployments", "register", deployment{"http://" + service})
		if err == nil && status >= http.StatusMultipleChoices {
			return fmt.Errorf("status %d: %s", status, body)
		}
		return err
	})
}

// requireOnlyLoopback fails if there may be a route out. Restate looks for updates even with its telemetry off.
func requireOnlyLoopback() error {
	interfaces, err := net.Interfaces()
	for _, i := range interfaces {
		if i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp {
			return fmt.Errorf("this network namespace has the interface %s: unset %s", i.Name, isolatedEnv)
		}
	}
	return err
}
