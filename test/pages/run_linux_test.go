package pages_test

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"writ/base/testutil"
	"writ/internal/tools/process/processtest"
	"writ/test/chaos"
	"writ/test/pages"
)

// Every block of commands on the pages works as typed, in the page's order.
func TestPages(t *testing.T) {
	if !testutil.SuitesWanted("make pages") {
		t.Skip(`run it with "make pages"`)
	}
	if err := chaos.LANTools(); err != nil {
		t.Skipf("the readers need machines of their own: %v", err)
	}
	program := processtest.Binary(t)
	walkPages(t, func(path, text string) {
		blocks, err := pages.Blocks(text)
		if err != nil {
			t.Errorf("%s: %v", path, err)
		}
		if len(blocks) == 0 {
			return
		}
		t.Run(strings.TrimSuffix(filepath.Base(strings.TrimSuffix(path, "/README.md")), ".md"), func(t *testing.T) {
			t.Parallel() // they wait most of the time
			r := reader{page: path, program: program, machines: map[string]*machine{}}
			var inContainers []pages.Block
			if i := slices.IndexFunc(blocks, func(b pages.Block) bool { return b.Text == "make up\n" }); path == quickStart && i >= 0 {
				blocks, inContainers = blocks[:i], blocks[i:]
			}
			if path == recoveryPage {
				blocks = followRecovery(t, program, blocks)
			}
			r.prepare(t, blocks)
			if !r.follow(t, blocks) {
				return
			}
			switch path {
			case tutorial:
				r.block(t, pages.Block{Text: afterTutorial})
			case quickStart:
				t.Run("containers", func(t *testing.T) {
					needContainers(t)
					r.follow(t, inContainers)
				})
			}
		})
	})
}

const (
	tutorial    = "docs/start/tutorial.md"
	quickStart  = "docs/start/quick.md"
	clusterPage = "docs/operate/cluster.md"
	// recoveryPage has two procedures that start from different clusters: a restore, and a forced recovery.
	recoveryPage = "docs/operate/disaster-recovery.md"
)

// followRecovery runs the blocks of the forced recovery on machines of their own, and returns the blocks before them.
func followRecovery(t *testing.T, program string, blocks []pages.Block) []pages.Block {
	t.Helper()
	before, _, found := strings.Cut(read(t, recoveryPage), "\n## Recover from the surviving nodes\n")
	first := slices.IndexFunc(blocks, func(b pages.Block) bool { return b.Line > strings.Count(before, "\n") })
	if !found || first < 0 {
		t.Fatalf("%s has no commands for a forced recovery", recoveryPage)
	}
	t.Run("forced", func(t *testing.T) {
		r := reader{page: recoveryPage, program: program, machines: map[string]*machine{}, survivor: true}
		r.prepare(t, blocks[first:])
		r.follow(t, blocks[first:])
	})
	return blocks[:first]
}

func blocksOf(t *testing.T, page string) []pages.Block {
	t.Helper()
	blocks, err := pages.Blocks(read(t, page))
	if err != nil {
		t.Fatalf("%s: %v", page, err)
	}
	return blocks
}

// follow runs each block as a subtest. It stops at the first that fails, as a reader would, and returns false.
func (r *reader) follow(t *testing.T, blocks []pages.Block) bool {
	t.Helper()
	for _, b := range blocks {
		if !t.Run(fmt.Sprintf("line%d", b.Line), func(t *testing.T) { r.block(t, b) }) {
			return false
		}
	}
	return true
}

// afterTutorial holds the tutorial to what it says, and types the calls of its project's README.
const afterTutorial = `go run ./rate 2>&1 | grep ' 2 votes'
timeout 120 sh -c 'until grep -q "The new worker is ready" /pages/output*; do sleep 0.1; done'
grep -E '^(curl|go run ./book)' README.md | bash -e | grep '99 seats'
`

// reader goes through a page.
type reader struct {
	page, program string
	machines      map[string]*machine
	first         string   // the machine of blocks that name none
	servers       []server // those that answer, but need not be ready yet
	typed         int      // blocks so far
	survivor      bool     // the reader starts from a running cluster, and not from a backup
}

// server is a command that stays in the foreground.
type server struct {
	machine *machine
	health  string // the flags by which "writ health" finds it
	output  string
}

// prepare gives the reader what the page takes for granted.
func (r *reader) prepare(t *testing.T, blocks []pages.Block) {
	t.Helper()
	switch {
	case r.page == quickStart:
		// Containers listen in the network of the test's own machine, so all else does, too:
		// its ports 7400 to 7423 must be free.
		r.clone(t, place{})
		tree, err := filepath.Abs(root)
		if err != nil {
			t.Fatal(err)
		}
		// The copy lies over the tree itself: for that path the packages are compiled already.
		if !r.machines[r.first].do(fmt.Sprintf("mount --bind /writ '%s'; cd '%[1]s'", tree)) {
			t.Fatalf("a copy of the tree: %s", r.machines[r.first].read("log"))
		}
		r.block(t, pages.Block{Text: "make demo\n"}) // README shows it as text, because it stays in the foreground
	case slices.ContainsFunc(blocks, func(b pages.Block) bool { return b.Machine != "" }):
		r.hosts(t, blocks)
		switch r.page {
		case clusterPage:
			r.giveCredentials(t)
		case recoveryPage:
			r.giveCredentials(t)
			if r.survivor {
				r.startCluster(t)
			} else {
				r.block(t, pages.Block{Text: beforeRestore})
			}
		case "docs/operate/upgrade.md":
			r.giveCredentials(t)
			r.startCluster(t)
		}
	case r.page == tutorial, r.page == "docs/start/python.md", r.page == "docs/start/typescript.md": // they install the binary, but only on their machine
		r.clone(t, place{alone: true})
		if !r.machines[r.first].do(`unset GOBIN; mkdir -p "$(go env GOPATH)/bin"; mount -t tmpfs bin "$(go env GOPATH)/bin"`) {
			t.Fatalf("a directory for binaries: %s", r.machines[r.first].read("log"))
		}
		// With the Makefile's settings, the project reuses the packages that are compiled already.
		r.block(t, pages.Block{Text: `export CGO_ENABLED=0 GOFLAGS="$(go env GOFLAGS) -trimpath"`})
	case r.page == guidesCode, r.page == sagasCode, r.page == agentCode: // they start their own cluster
		r.clone(t, place{alone: true, path: "/pages"})
	default:
		r.clone(t, place{alone: true, path: "/pages"})
		r.block(t, pages.Block{Text: "writ dev --dir /data\n"})
		r.block(t, pages.Block{Text: deposit})
	}
}

// giveCredentials takes the first two steps of the page that starts a cluster, on every machine.
func (r *reader) giveCredentials(t *testing.T) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "writ-credentials")
	create := exec.Command(r.program, "security", "init", "--dir", dir, "n1=host1", "n2=host2", "n3=host3", "n4=host4")
	create.Dir = filepath.Dir(dir)
	if out, err := create.CombinedOutput(); err != nil {
		t.Fatalf("create the credentials: %v: %s", err, out)
	}
	for name, m := range r.machines {
		if err := os.CopyFS(filepath.Join(m.dir, "writ-credentials"), os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		r.block(t, pages.Block{Machine: name, Text: "cp -r /pages/writ-credentials /data\n" + blocksOf(t, clusterPage)[0].Text})
	}
}

// startCluster follows the page that starts a cluster on host1 to host3, and sends one command.
func (r *reader) startCluster(t *testing.T) {
	t.Helper()
	for _, b := range append(blocksOf(t, clusterPage), pages.Block{Text: deposit}) {
		r.block(t, b)
	}
}

// deposit is what the quick start has its reader send first.
const deposit = `writ submit --kind account --id alice --key order-1 --command Deposit --data '{"amount_minor": 500, "currency": "EUR"}'
`

// beforeRestore leaves what the restore procedure starts from: a backup of a cluster that has stopped.
const beforeRestore = `writ serve --id n1 --dir /data/n1 --cluster shop --initial-nodes n1 2>>/data/n1.log &
writ cluster init --wait 60s
writ health --wait 60s
` + deposit + `writ backup key /data/backup.key
writ backup create --to /data/backups --key-file /data/backup.key
kill -TERM $!; wait $!
`

// clone makes a machine with a fresh copy of the tree, where the reader is.
func (r *reader) clone(t *testing.T, p place) {
	t.Helper()
	r.first, p.name, p.directories = "localhost", "localhost", []string{"writ", "data"}
	m := newMachine(t, r.program, p)
	r.machines[r.first] = m
	files := exec.Command("sh", "-c", `git ls-files -z | tar -c --null -T - -f "$0"`, filepath.Join(m.dir, "clone.tar"))
	files.Dir = root
	if out, err := files.CombinedOutput(); err != nil {
		t.Fatalf("a copy of the tree: %v: %s", err, out)
	}
	if !m.do("cd /writ; tar -x -f /pages/clone.tar") {
		t.Fatalf("a copy of the tree: %s", m.read("log"))
	}
}

// hosts makes host1 to host3 and the machines that the blocks name, in one network.
func (r *reader) hosts(t *testing.T, blocks []pages.Block) {
	t.Helper()
	lan, err := chaos.NewLAN()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := lan.Close(); err != nil {
			t.Error(err)
		}
	})
	names := []string{"host1", "host2", "host3"}
	for _, b := range blocks {
		if b.Machine != "" && !slices.Contains(names, b.Machine) {
			names = append(names, b.Machine)
		}
	}
	r.first = names[0]
	hosts, seats := "127.0.0.1 localhost\n", map[string]*chaos.Seat{}
	for _, name := range names {
		if seats[name], err = lan.Seat(); err != nil {
			t.Fatal(err)
		}
		hosts += seats[name].IP + " " + name + "\n"
	}
	for _, name := range names {
		r.machines[name] = newMachine(t, r.program, place{
			name: name, network: seats[name].Enter(), hosts: hosts, path: "/pages", directories: []string{"data", "home", "root", "tmp"},
		})
	}
}

// block types a block, and waits until it is done or its server answers.
func (r *reader) block(t *testing.T, b pages.Block) {
	t.Helper()
	name := cmp.Or(b.Machine, r.first)
	m := r.machines[name]
	if b.Interrupt && !m.do("pages_interrupt") {
		t.Fatalf("line %d: Ctrl-C does not end the last command that stays in the foreground", b.Line)
	}
	// Its commands stand in the same lines as on the page.
	write(t, filepath.Join(m.dir, r.page), strings.Repeat("\n", max(0, b.Line-1))+b.Text)
	r.typed++
	output := fmt.Sprintf("output%d", r.typed) // a server goes on writing to its own
	if b.Serves() {
		s := server{machine: m, health: healthFlags(b.Text), output: output}
		if !m.do(fmt.Sprintf("pages_serve /pages/%s /pages/%s; pages_answers --path /healthz %s", r.page, output, s.health)) {
			t.Fatalf("%s:%d: on %s\n%s%s\n%s", r.page, b.Line, name, b.Text, m.read(output), m.read("health"))
		}
		// The nodes of "writ dev -- COMMAND" are ready before the app is deployed.
		const announced = `timeout 120 sh -c 'until grep -q " all shards. In another terminal" /pages/%s; do sleep 0.1; done'`
		if strings.Contains(b.Text, " -- ") && !m.do(fmt.Sprintf(announced, output)) {
			t.Fatalf("%s:%d: the app was not deployed\n%s%s", r.page, b.Line, b.Text, m.read(output))
		}
		r.servers = append(r.servers, s)
	} else {
		r.ready(t)
		if !m.do(fmt.Sprintf("source /pages/%s </dev/null >/pages/%s 2>&1", r.page, output)) {
			t.Fatalf("%s\non %s:\n%s%s", cmp.Or(m.read("failed"), fmt.Sprintf("%s:%d", r.page, b.Line)), name, b.Text, m.read(output))
		}
	}
	t.Logf("on %s:\n%s%s", name, b.Text, m.read(output))
}

// needContainers skips the test unless it may use Docker, and finally removes what the test has left there.
func needContainers(t *testing.T) {
	t.Helper()
	left := func() (args []string) {
		for _, kind := range []string{"container", "volume", "network"} {
			list := []string{kind, "ls", "-q", "--filter", "label=com.docker.compose.project=writ"}
			if kind == "container" {
				list = append(list, "--all")
			}
			out, err := exec.Command("docker", list...).Output()
			if err != nil {
				t.Skipf("no Docker engine answers: %v", err)
			}
			if names := strings.Fields(string(out)); len(names) > 0 {
				args = append(args, fmt.Sprintf("docker %s rm --force %s", kind, strings.Join(names, " ")))
			}
		}
		return args
	}
	if len(left()) > 0 {
		t.Skip("this machine has containers or volumes of Writ, which the page would remove")
	}
	t.Cleanup(func() {
		for _, command := range left() {
			if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
				t.Errorf("%s: %v: %s", command, err, out)
			}
		}
	})
}

// ready waits until the servers that were started are ready: a node is not before the
// others of its cluster run, which later blocks start.
func (r *reader) ready(t *testing.T) {
	t.Helper()
	for _, s := range r.servers {
		if !s.machine.do("pages_answers " + s.health) {
			t.Fatalf("a server does not get ready: %s\n%s", s.machine.read("health"), s.machine.read(s.output))
		}
	}
	r.servers = nil
}

var (
	httpFlag = regexp.MustCompile(`--http[ =](\S+)`)
	basePort = regexp.MustCompile(`--base-port[ =](\d+)`)
)

// healthFlags are those by which "writ health" finds the server of a command line.
func healthFlags(line string) string {
	if at := httpFlag.FindStringSubmatch(line); at != nil {
		return "--http " + at[1]
	}
	if base := basePort.FindStringSubmatch(line); base != nil {
		port, _ := strconv.Atoi(base[1]) // digits
		return fmt.Sprintf("--http 127.0.0.1:%d", port+1)
	}
	return ""
}
