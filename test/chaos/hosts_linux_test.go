package chaos

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/test/helpers/certs"
	"writ/test/helpers/secured"
)

const (
	// allNodes is the name of all nodes, in DNS and in their certificate.
	allNodes = "writ-node"
	// resumeWithin bounds the time from the start of a fault until everything works in spite of it.
	resumeWithin = time.Minute
	// probeOrders is enough to reach most shards, and orderBytes fills several packets.
	probeOrders, orderBytes = 12, "3000"
)

// site is a secured cluster with a worker, clients and a vendor, each on a host of its own.
type site struct {
	*internet
	dice        *rand.Rand
	credentials *secured.Credentials
	dir         string
	writ, shop  string
	nodes       []*process.Node
	probes      []string // the ids of the orders that new clients have placed

	booksMu sync.Mutex
	books   map[string]int // the vendor's calls for each order
}

// hostFaults returns the faults by name. Each gets a node as its victim, and lasts until the network is repaired.
func hostFaults() map[string]func(s *site, node string) {
	return map[string]func(*site, string){
		"the worker's connections are forgotten": func(s *site, _ string) { s.forget("worker") },
		"the client's connections are forgotten": func(s *site, _ string) { s.forget("client") },
		"a node's connections are forgotten":     func(s *site, node string) { s.forget(node) },
		"the first name server is down": func(s *site, _ string) {
			s.drop(func(p packet) bool { return p.touches("dns1") })
		},
		"the cluster restarts without the first name server": func(s *site, _ string) {
			s.drop(func(p packet) bool { return p.touches("dns1") })
			for _, n := range s.nodes {
				n.Kill()
				must(s.t, n.Start())
			}
		},
		"a node's addresses are dead": func(s *site, node string) {
			s.drop(func(p packet) bool { return p.touches(node) })
		},
		"the client's IPv4 is dead": func(s *site, _ string) {
			s.drop(func(p packet) bool { return p.touches("client") && p.ipv4 && p.tcp })
		},
		"a node loses large packets": func(s *site, node string) {
			s.drop(func(p packet) bool { return p.touches(node) && p.size > 1400 && p.from[0] == 'n' && p.to[0] == 'n' })
		},
		"one in twenty packets is lost": func(s *site, _ string) {
			s.drop(func(p packet) bool { return p.tcp && rand.IntN(20) == 0 })
		},
		"the client and the worker are far away": func(s *site, _ string) {
			s.forget("worker")
			s.spoil(func(p packet) (bool, time.Duration) {
				if p.touches("client") || p.touches("worker") {
					return false, 300 * time.Millisecond
				}
				return false, 0
			})
		},
	}
}

// CHAOS_FAULTS chooses the faults whose names contain its text.
func TestChaosHosts(t *testing.T) {
	beside(t)
	s := startSite(t, rand.New(rand.NewPCG(seed(t), 0)))
	faults := hostFaults()
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(faults)), func(name string) bool { return !strings.Contains(name, os.Getenv("CHAOS_FAULTS")) })
	names = slices.Repeat(names, pick(1, 2))
	s.dice.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	for _, name := range names[:min(len(names), pick(2, len(names)))] {
		victim, began := s.nodes[s.dice.IntN(len(s.nodes))].ID, time.Now()
		faults[name](s, victim)
		if err := s.resumes(); err != nil {
			t.Errorf("%s (%s): %v", name, victim, err)
		}
		t.Logf("%s (%s): %v", name, victim, time.Since(began).Round(time.Second))
		s.spoil(nil)
		s.awaitReady()
	}
	s.checkEffects()
}

func startSite(t *testing.T, dice *rand.Rand) *site {
	t.Helper()
	ids := []string{"n1", "n2", "n3"}
	s := &site{dice: dice, dir: directory(t), credentials: secured.New(t, secured.Options{Operator: true}), books: map[string]int{}}
	s.internet = newInternet(t, map[string][]string{allNodes: ids}, slices.Concat(ids, []string{"client", "worker", "vendor"})...)
	var err error
	s.writ, err = buildNode()
	must(t, err)
	if s.shop = os.Getenv("CHAOS_SHOP"); s.shop == "" { // for example, one that was built with another release
		s.shop, err = Build("test/helpers/hostshop", "")
		must(t, err)
	}
	s.credentials.CheckLogs(t, s.dir)
	byName := dice.IntN(2) == 0
	for _, id := range ids {
		n := &process.Node{Binary: s.writ, Wrapper: s.enter(id), Env: s.credentials.NodeEnv(), Flags: []string{"--shards", "6"}, Log: filepath.Join(s.dir, id+".log")}
		n.ID, n.Dir, n.Cluster, n.InitialNodes, n.Join = id, filepath.Join(s.dir, id), "hosts", ids, []string{"n1:7402", "n2:7402", "n3:7402"}
		n.Addrs = process.Addrs{GRPC: ":7400", HTTP: ":7401", Gossip: ":7402", Raft: ":7403"}
		if byName {
			n.Flags = append(n.Flags, "--advertise", id)
		}
		must(t, n.Start())
		s.stopAtEnd(n.Log, func() { n.Kill() })
		s.nodes = append(s.nodes, n)
	}
	vendorCA := s.startVendor()
	s.awaitReady()
	must(t, s.cli(t.Context(), "", "deploy", "--", s.shop))
	must(t, s.cli(t.Context(), s.credentials.Sinks(t, `{"charge": {}}`), "sinks", "set", "--yes", "-f", "-"))
	s.start("worker", append(s.credentials.Env(secured.Work), "SSL_CERT_FILE="+vendorCA), s.shop)
	s.start("client", s.credentials.Env(secured.Application), s.shop, "load")
	must(t, s.resumes())
	return s
}

func (s *site) stopAtEnd(output string, stop func()) {
	s.t.Cleanup(func() {
		stop()
		if s.t.Failed() {
			s.t.Logf("the last lines of %s:\n%s", filepath.Base(output), process.Tail(output, 15))
		}
	})
}

func (s *site) command(host string, env []string, args ...string) process.Command {
	env = append(env, "WRIT_ADDR="+allNodes+":7400", "WRIT_URL=https://"+allNodes+":7401", "NO_PROXY=*")
	return process.Command{Args: append(s.enter(host), args...), Env: env}
}

func (s *site) start(host string, env []string, args ...string) {
	command := s.command(host, env, args...)
	command.Log = filepath.Join(s.dir, host+".out")
	p, err := process.Start(command)
	must(s.t, err)
	s.stopAtEnd(command.Log, p.Kill)
}

func (s *site) cli(ctx context.Context, input string, args ...string) error {
	command := s.command("client", s.credentials.CommandEnv(args), append([]string{s.writ}, s.credentials.Args(args...)...)...)
	command.Input = strings.NewReader(input)
	_, err := process.Run(ctx, command)
	return err
}

func (s *site) order(ctx context.Context, size string, ids []string) error {
	_, err := process.Run(ctx, s.command("client", s.credentials.Env(secured.Application), append([]string{s.shop, "order", size}, ids...)...))
	return err
}

func (s *site) awaitReady() {
	for _, n := range s.nodes {
		_, err := process.Run(s.t.Context(), s.command(n.ID, nil, s.writ, "health", "--wait", "90s"))
		must(s.t, err)
	}
}

// startVendor serves HTTP/2, and returns the file of its CA.
func (s *site) startVendor() string {
	authority, file := certs.NewAuthority(), filepath.Join(s.dir, "vendor-ca.crt")
	own := authority.Issue("vendor", 24*time.Hour)
	pair, err := tls.X509KeyPair([]byte(own.Cert), []byte(own.Key))
	must(s.t, errors.Join(err, os.WriteFile(file, []byte(authority.Cert), 0o644)))
	server := &http.Server{TLSConfig: &tls.Config{Certificates: []tls.Certificate{pair}}, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if id, err := io.ReadAll(r.Body); err == nil {
			s.booksMu.Lock()
			defer s.booksMu.Unlock()
			s.books[string(id)]++
		}
	})}
	server.ErrorLog = log.New(io.Discard, "", 0) // the faults break handshakes
	var listener net.Listener
	s.inside("vendor", func() (err error) {
		listener, err = net.Listen("tcp", "[::]:443")
		return err
	})
	go func() { _ = server.ServeTLS(listener, "", "") }()
	s.t.Cleanup(func() { _ = server.Close() })
	return file
}

func (s *site) calls(id string) int {
	s.booksMu.Lock()
	defer s.booksMu.Unlock()
	return s.books[id]
}

// load returns the orders of the running client, and whether each has succeeded.
func (s *site) load() map[string]bool {
	text, err := os.ReadFile(filepath.Join(s.dir, "client.out"))
	must(s.t, err)
	orders := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if id, result, _ := strings.Cut(line, " "); strings.HasPrefix(id, "load-") && strings.HasSuffix(result, "\n") {
			orders[id] = result == "true\n"
		}
	}
	return orders
}

// resumes waits until new clients, the running client, the command line and the calls to the vendor all work.
func (s *site) resumes() error {
	ctx, cancel := context.WithTimeout(s.t.Context(), resumeWithin)
	defer cancel()
	since := fmt.Sprint("load-", time.Now().UnixMilli())
	var status error
	var asking sync.WaitGroup
	asking.Go(func() {
		status = eventually(ctx, "the command line", func(ctx context.Context) error { return s.cli(ctx, "", "cluster", "nodes") })
	})
	orders := eventually(ctx, "orders of a new client", s.probe)
	running := eventually(ctx, "an order of the running client", func(context.Context) error {
		for id, succeeded := range s.load() {
			if id > since && succeeded && s.calls(id) > 0 {
				return nil
			}
		}
		return errors.New("none has reached the vendor")
	})
	asking.Wait()
	return errors.Join(orders, running, status)
}

// probe places new orders with a new client, and waits a little for the vendor to get them.
func (s *site) probe(ctx context.Context) error {
	for range probeOrders {
		s.probes = append(s.probes, fmt.Sprint("probe-", len(s.probes)))
	}
	ids := s.probes[len(s.probes)-probeOrders:]
	if err := s.order(ctx, orderBytes, ids); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 8*time.Second)
	defer cancel()
	return eventually(ctx, "calls to the vendor", func(context.Context) error {
		if at := slices.IndexFunc(ids, func(id string) bool { return s.calls(id) == 0 }); at >= 0 {
			return fmt.Errorf("%s is missing", ids[at])
		}
		return nil
	})
}

// checkEffects repeats every order with its key, and checks that none has had an effect twice.
func (s *site) checkEffects() {
	ctx := within(s.t, 2*time.Minute)
	must(s.t, s.order(ctx, orderBytes, s.probes))
	must(s.t, s.order(ctx, "0", slices.Collect(maps.Keys(s.load()))))
	s.credentials.Expect(`the permission \"operate\" does not allow this call`) // the audit tries to list lanes, and does without
	must(s.t, eventually(ctx, "an audit", func(ctx context.Context) error { return s.cli(ctx, "", "audit", "--deep", "--json") }))
	s.booksMu.Lock()
	defer s.booksMu.Unlock()
	for id, calls := range s.books {
		if calls > 1 {
			s.t.Errorf("the vendor has got %s %d times", id, calls)
		}
	}
}
