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

	"writ/base/testutil"
	"writ/internal/tools/process"
)

// These name the rows of "make bench STAGES=peers-restate", together with a language.
const (
	besideRestate = "Writ, "
	onRestate     = "Restate, "
	withoutTLS    = ", vendor without TLS"
	inCluster     = ", " + onThreeNodes
)

// language has both systems' programs for the order. The stage installs and builds them.
type language struct {
	name    string
	runtime []string // the command that runs the worker, unless it is a binary
	worker  string   // its path in a checkout
	service []string // its last argument will be a port
	target  float64  // Writ's rate ÷ Restate's, on one node
}

func languages() []language { return []language{golang(), typeScript(), python()} }

func golang() language {
	return language{"Go", nil, "dist/sagas/worker", []string{ownBinary(), "child", "restate"}, 1.9}
}

func typeScript() language {
	const node = "node"
	return language{"TypeScript", []string{node}, "dist/sagas/dist/worker.js", []string{node, "test/bench/peers/restate/shop.cjs"}, 1.7}
}

func python() language {
	const granian = "bin/python/bin/python -B -m granian shop:app --interface asginl --http 2 --no-ws --loop uvloop --log-level error --host 127.0.0.1 --port"
	return language{"Python", []string{"bin/python/bin/python", "-B"}, "examples/sagas/python/order.py", strings.Fields(granian), 1.3}
}

func restateRows() (rows []row) {
	for _, l := range languages() {
		for _, suffix := range []string{"", withoutTLS} {
			rows = append(rows,
				row{besideRestate + l.name + suffix, ordersInOneWorker(l.onOpenWrit, writRoutes(), suffix == "")},
				row{onRestate + l.name + suffix, ordersInOneWorker(l.onRestate(1), restateRoutes(), suffix == "")})
		}
		rows = append(rows,
			row{besideRestate + l.name + inCluster, ordersInOneWorker(l.onSecuredWrit(3), writRoutes(), true)},
			row{onRestate + l.name + inCluster, ordersInOneWorker(l.onRestate(3), restateRoutes(), true)})
	}
	return rows
}

func (r results) restateTargets() (targets []target) {
	for _, l := range languages() {
		own, other := besideRestate+l.name, onRestate+l.name
		targets = append(targets,
			target{l.name + " ÷ Restate", r.ratio(own, other, perSecond), "≥", l.target},
			target{l.name + withoutTLS + " ÷ Restate", r.ratio(own+withoutTLS, other+withoutTLS, perSecond), "≥", l.target},
			target{l.name + inCluster + " ÷ Restate", r.ratio(own+inCluster, other+inCluster, perSecond), "≥", 1},
			target{l.name + ": with TLS ÷ without", r.ratio(own, own+withoutTLS, perSecond), "≥", 0.8})
	}
	return targets
}

func restateRoutes() routes { return routes{"/restate/call/", http.MethodPost, "/Read"} }

// ordersInOneWorker measures a system with 64 clients, and audits it.
func ordersInOneWorker(start startShop, api routes, secure bool) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (none figures, _ error) {
		l, shop, audit, err := shopWithVendor(start, api, secure)(ctx, r)
		if err != nil {
			return none, err
		}
		f, err := l.measure(ctx, shop, 0)
		if err != nil {
			return none, err
		}
		return f, audit()
	}
}

// shopWithVendor starts a system and its vendor, which lasts until ctx ends. secure gives the vendor TLS.
func shopWithVendor(start startShop, api routes, secure bool) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		v := startVendor(secure)
		context.AfterFunc(ctx, v.server.Close)
		if err := os.WriteFile(r.authorities(), v.authorities(), 0o600); err != nil {
			return nil, nil, nil, err
		}
		l, shop, err := openShop(ctx, r, start, api, v)
		if err != nil {
			return nil, nil, nil, err
		}
		context.AfterFunc(ctx, shop.client.CloseIdleConnections)
		return l, shop, func() error { return errors.Join(shop.audit(ctx, v), r.auditNodes(ctx)) }, nil
	}
}

// authorities returns the path of the certificates that the workers trust.
func (r *run) authorities() string { return filepath.Join(r.dir, "authorities.pem") }

// workerEnv returns the environment of both systems' workers.
func (r *run) workerEnv(vendorURL string) []string {
	return []string{
		"VENDOR_URL=" + vendorURL, "SSL_CERT_FILE=" + r.authorities(), "NODE_EXTRA_CA_CERTS=" + r.authorities(), "no_proxy=*",
		"PYTHONPATH=" + r.checkout + "/sdk/python:test/bench/peers/restate", "NODE_PATH=bin/npm-ecosystem/node_modules", "NODE_ENV=production",
		"RESTATE_LOGGING=ERROR", "RESTATE_CORE_LOG=error",
	}
}

// command returns Writ's worker of the run's checkout.
func (l language) command(r *run, vendorURL string) process.Command {
	return process.Command{Args: slices.Concat(l.runtime, []string{filepath.Join(r.checkout, l.worker)}), Env: r.workerEnv(vendorURL)}
}

// onOpenWrit starts one node without TLS and tokens.
func (l language) onOpenWrit(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
	r.nodeFlags = []string{"--shards", strconv.Itoa(r.partitions)}
	return shopInWorker(ctx, r, 1, l.command(r, vendorURL))
}

// onSecuredWrit starts nodes with TLS and tokens.
func (l language) onSecuredWrit(nodes int) startShop {
	return func(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
		if err := r.secure(ctx); err != nil {
			return nil, nil, err
		}
		return shopInWorker(ctx, r, nodes, l.command(r, vendorURL))
	}
}

// restateConfig keeps no journals of finished invocations, which saves Restate work. It syncs before it answers.
const restateConfig = `base-dir = %q
node-name = "n%d"
auto-provision = %t
default-num-partitions = %d
default-replication = %d
metadata-client.addresses = ["http://%s"]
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

// onRestate starts Restate's nodes and one service.
func (l language) onRestate(nodes int) startShop {
	return func(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
		ingress, admin, err := startRestate(r, nodes)
		if err != nil {
			return nil, nil, err
		}
		service := r.address()
		_, port, _ := strings.Cut(service, ":")
		if _, err := r.start(process.Command{Args: slices.Concat(l.service, []string{port}), Env: r.workerEnv(vendorURL)}); err != nil {
			return nil, nil, err
		}
		for _, address := range append([]string{service}, ingress...) {
			if err := awaitPort(ctx, address); err != nil {
				return nil, nil, err
			}
		}
		return newLoad(r, 0), ingress, register(ctx, admin[0], service)
	}
}

// startRestate starts Restate's nodes, and returns their addresses. A cluster has one partition for each node, and
// stores each record on a majority.
func startRestate(r *run, nodes int) (ingress, admin []string, _ error) {
	if err := requireOnlyLoopback(); err != nil {
		return nil, nil, err
	}
	partitions := r.partitions
	if nodes > 1 {
		partitions = nodes
	}
	var members []string
	for i := range nodes {
		members, ingress, admin = append(members, r.address()), append(ingress, r.address()), append(admin, r.address())
		config := fmt.Appendf(nil, restateConfig, r.dir, i+1, i == 0, partitions, nodes/2+1, members[0], members[i], ingress[i], admin[i])
		path := filepath.Join(r.dir, fmt.Sprintf("n%d.toml", i+1))
		if err := os.WriteFile(path, config, 0o600); err != nil {
			return nil, nil, err
		}
		if _, err := r.start(process.Command{Args: []string{"bin/restate-server", "--no-logo", "--config-file", path}}); err != nil {
			return nil, nil, err
		}
	}
	return ingress, admin, nil
}

// register tells Restate the address of its service.
func register(ctx context.Context, admin, service string) error {
	client := pooledClient()
	defer client.CloseIdleConnections()
	return testutil.Poll(ctx, "register the service", func(ctx context.Context) error {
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
