package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestComposeFileIsDerived(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "docker-compose.yml"))
	must(t, err)
	order, err := services(string(text))
	must(t, err)
	if diff := cmp.Diff([]string{"n1", "n2", "n3"}, order); diff != "" {
		t.Fatal(diff)
	}
	derived, addrs := withPorts(string(text), order, []int{1, 2, 3, 4, 5, 6})
	if diff := cmp.Diff(Addrs{GRPC: "127.0.0.1:5", HTTP: "127.0.0.1:6"}, addrs["n3"]); diff != "" {
		t.Error(diff)
	}
	for _, want := range []string{"127.0.0.1:1:7400", "127.0.0.1:6:7401"} {
		if !strings.Contains(derived, want) {
			t.Errorf("no %q in\n%s", want, derived)
		}
	}
	if strings.Contains(derived, "127.0.0.1:7400:") {
		t.Error("a published port was not replaced")
	}
	small := withSmallDisk(derived, "n2")
	for _, want := range []string{"\nvolumes:\n  n1:\n  n2:\n    driver_opts:\n      type: tmpfs\n", "\n  disk-n2:\n    <<: *node\n", "      - n2:/data\n\nvolumes:\n", "WRIT_FREE_MIN_MB"} {
		if !strings.Contains(small, want) {
			t.Errorf("no %q in\n%s", want, small)
		}
	}
	next, err := withImage(derived, "n3", "writ:next")
	must(t, err)
	if !strings.Contains(next, "\n  n3:\n    <<: *node\n    image: writ:next\n") || strings.Count(next, "writ:next") != 1 {
		t.Errorf("n3 has no image of its own in\n%s", next)
	}
	if _, err := withImage(derived, "n9", "writ:next"); err == nil {
		t.Error("a node that is missing gets an image")
	}
	if _, err := services("services:\n"); err == nil {
		t.Error("a file without nodes passes")
	}
}

// prepareCompose makes a cluster of containers that does not run yet. The test is
// skipped where there is no Docker.
//
// What goes wrong in nodes is tried on processes, which are quicker to start and to
// harm: drains, damage, lost disks, scaling, spoilt connections. The cases on containers
// are those in which Docker has a part: its addresses and names, its ports, its health
// checks, its signals and images; and one with all faults.
func prepareCompose(t *testing.T, config ComposeConfig) (*rig, *Compose) {
	t.Helper()
	if out, err := exec.Command("docker", "info").CombinedOutput(); err != nil {
		t.Skipf("SKIP: no Docker engine answers: docker info: %v: %s", err, out)
	}
	if err := exec.Command("docker", "compose", "version").Run(); err != nil {
		if _, err := exec.LookPath("docker-compose"); err != nil {
			t.Skip("SKIP: neither \"docker compose\" nor docker-compose is here")
		}
	}
	binary, err := buildNode()
	must(t, err)
	repository, err := filepath.Abs(filepath.Join("..", ".."))
	must(t, err)
	if config.Binary == "" {
		config.Binary = binary
	}
	config.Repository, config.Dir, config.Project = repository, directory(t), fmt.Sprintf("writ-chaos-%08x", rand.Uint32())
	c, err := NewCompose(within(t, 2*time.Minute), config)
	must(t, err)
	return rigOf(t, c, nil), c
}

// startCompose makes a cluster of containers and waits until it is ready.
func startCompose(t *testing.T, config ComposeConfig) (*rig, *Compose) {
	t.Helper()
	r, c := prepareCompose(t, config)
	r.up(c.Nodes()...)
	return r, c
}

// Plain Compose finds the source build, and the project of "make up". The nightly test/ship runs both.
func TestComposeNeedsNoFlags(t *testing.T) {
	for file, want := range map[string]string{".env": "\nCOMPOSE_PROJECT_NAME=writ\n", "docker-compose.yml": "dockerfile: Dockerfile.source\n"} {
		if text, err := os.ReadFile(filepath.Join("..", "..", file)); !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %q: %v", file, want, err)
		}
	}
}

// The program goes by both of its names, after the entry point and in its place.
func TestComposeNames(t *testing.T) {
	beside(t)
	_, c := prepareCompose(t, ComposeConfig{})
	for _, args := range [][]string{
		{c.image(), "version"},
		{c.image(), "writ", "version"},
		{c.image(), "node", "version"},
		{"--entrypoint", "/writ", c.image(), "version"},
		{"--entrypoint", "/node", c.image(), "version"},
		{"--entrypoint", "node", c.image(), "version"},
	} {
		text, err := c.docker(t.Context(), append([]string{"run", "--rm"}, args...)...)
		if err != nil || !strings.HasPrefix(text, "writ ") {
			t.Errorf("docker run %v: %q, %v", args, text, err)
		}
	}
}

// The image has what a node needs beside the program: CA certificates, and a health check
// that follows --http.
func TestComposeImageAlone(t *testing.T) {
	beside(t)
	_, c := prepareCompose(t, ComposeConfig{})
	id, err := c.docker(t.Context(), strings.Fields("run -d --network none "+c.image()+
		" serve --id n1 --cluster c --initial-nodes n1 --init --insecure --shards 1 --advertise 127.0.0.1 --http :8080")...)
	if err != nil {
		t.Fatal(err)
	}
	id = strings.TrimSpace(id)
	defer func() { _, _ = c.docker(t.Context(), "rm", "-f", "-v", id) }()
	for _, args := range [][]string{
		{"exec", id, "/node", "health", "--http", ":8080", "--wait", "60s"},
		{"exec", id, "/node", "health", "--wait", "5s"},
		{"cp", id + ":/etc/ssl/certs/ca-certificates.crt", t.TempDir()},
	} {
		if text, err := c.docker(t.Context(), args...); err != nil {
			t.Errorf("docker %v: %q, %v", args, text, err)
		}
	}
}

// README does a small one of these for each change: see test/pages.
func TestComposeTransfersUnderKills(t *testing.T) {
	beside(t)
	r, _ := startCompose(t, ComposeConfig{})
	transfersUnderKills(r)
}

// All containers go away and come back in another order, each with another address
// than before: each must find another's place taken.
func TestComposeAddressesChange(t *testing.T) {
	beside(t)
	onlyLong(t)
	r, c := startCompose(t, ComposeConfig{})
	// Each step has its own deadline: what Compose takes between them is not Writ's time.
	r.deposits(within(t, time.Minute), "addr-", 20)
	nodes := c.Nodes()
	addresses := func() map[string]string {
		all := map[string]string{}
		for _, node := range nodes {
			ip, err := c.IP(node)
			must(t, err)
			if ip == "" {
				t.Fatalf("%s has no address", node)
			}
			all[node] = ip
		}
		return all
	}
	before := addresses()
	for round := range 3 {
		var moved []string
		begin := time.Now()
		// Docker gives addresses in the order of starts, and promises nothing.
		for attempt := 0; len(moved) < len(nodes); attempt++ {
			if attempt == 4 {
				t.Fatalf("round %d: of %v only %v have other addresses, four times", round, before, moved)
			}
			must(t, c.Down())
			nodes = append(nodes[1:], nodes[0])
			begin = time.Now()
			for _, node := range nodes {
				must(t, c.Start(node))
			}
			moved = nil
			for node, ip := range addresses() {
				if ip != before[node] {
					moved = append(moved, node)
				}
			}
		}
		must(t, AwaitReady(within(t, time.Minute), c, nodes...))
		after := addresses()
		t.Logf("round %d: addresses %v, were %v; ready after %v", round, after, before, time.Since(begin).Round(time.Millisecond))
		before = after
		if again := r.deposit(within(t, time.Minute), "addr-1", "open-addr-1", 100); !again.Replayed {
			t.Error("a key was forgotten")
		}
		r.awaitPreferredLeaders()
	}
	r.audit()
}

// The health of a container that has lost its majority: not ready, and of each shard
// why, but alive, so that nobody restarts it; healthy again when the others are back.
func TestComposeHealth(t *testing.T) {
	beside(t)
	onlyLong(t)
	r, c := startCompose(t, ComposeConfig{})
	ctx := within(t, 4*time.Minute)
	r.deposits(ctx, "health-", 20)
	says := func(want string) {
		t.Helper()
		must(t, eventually(within(t, time.Minute), "Docker's check says "+want, func(context.Context) error {
			health, restarts, err := c.Health("n1")
			switch {
			case err != nil:
				return err
			case restarts > 0:
				return &finalError{fmt.Errorf("n1 was restarted %d times", restarts)}
			case health != want:
				return errors.New(health)
			}
			return nil
		}))
	}
	says("healthy")
	for _, path := range []string{"/healthz", "/startupz", "/readyz"} {
		if ok, text := get(ctx, c.Addrs("n1").HTTP, path); !ok {
			t.Errorf("%s: %s", path, text)
		}
	}
	rest := others(c, "n1")
	cut := time.Now()
	for _, node := range rest {
		must(t, c.Pause(node))
	}
	soon, cancel := context.WithDeadline(ctx, cut.Add(10*time.Second))
	defer cancel()
	must(t, eventually(soon, "not ready, with a reason of each shard", func(ctx context.Context) error {
		why, err := ReadinessOf(ctx, c, "n1")
		if err == nil && (why.Ready || len(why.Shards) < 8) {
			err = fmt.Errorf("%+v", why)
		}
		return err
	}))
	for path, want := range map[string]bool{"/healthz": true, "/startupz": true, "/readyz": false} {
		if ok, text := get(ctx, c.Addrs("n1").HTTP, path); ok != want {
			t.Errorf("%s without a majority: %s", path, text)
		}
	}
	r.wantHealth(ctx, "n1", map[string]bool{"": true, "liveness": true, "startup": true, "readiness": false, "shard/0": false})
	says("unhealthy")
	for _, node := range rest {
		must(t, c.Resume(node))
	}
	must(t, AwaitReady(within(t, time.Minute), c, c.Nodes()...))
	says("healthy")
	if again := r.deposit(ctx, "health-1", "open-health-1", 100); !again.Replayed {
		t.Error("a key was forgotten")
	}
	r.audit()
}

// health of gRPC, by the names of probes.
func (r *rig) wantHealth(ctx context.Context, node string, want map[string]bool) {
	r.t.Helper()
	must(r.t, eventually(ctx, "gRPC health of "+node, func(ctx context.Context) error {
		for service, serving := range want {
			got, err := r.links.Serving(ctx, node, service)
			if err != nil {
				return err
			}
			if got != serving {
				return fmt.Errorf("%q serves: %v", service, got)
			}
		}
		return nil
	}))
}

// Random faults strike containers, their network, their clocks and their disks. In the end the seed of gossip is
// cut off for longer than gossip remembers the dead.
func TestComposeNemesis(t *testing.T) {
	beside(t)
	onlyLong(t)
	binary, err := buildFaults()
	must(t, err)
	r, c := startCompose(t, ComposeConfig{Binary: binary, Small: "n2"})
	kinds := []Fault{FaultKill, FaultPause, FaultCut, FaultStorm, FaultRolling, FaultAll, FaultClock, FaultSlowDisk}
	if _, err := c.smallDir(); err != nil {
		t.Logf("SKIP %s: %v", FaultFullDisk, err)
	} else {
		kinds = append(kinds, FaultFullDisk)
	}
	random := rand.New(rand.NewPCG(seed(t), 20))
	steps := append(Plan(random.Uint64(), c.Nodes(), kinds, len(kinds), 6*time.Second), Step{Fault: FaultCut, Node: "n1", Hold: 40 * time.Second})
	r.hurt(WorkloadConfig{Seed: random.Uint64(), Clients: 12, Accounts: 60, Registers: 30, Think: 50 * time.Millisecond}, steps)
}
