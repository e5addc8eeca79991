package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"writ/actors/account"
	"writ/base/problem"
	"writ/base/testutil"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/persistence/replica"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
)

// lab runs machines in virtual time. Unlike the nodes of nodetest, they keep their addresses and seeds, and can be cloned.
type lab struct {
	t        *testing.T
	initial  []string
	all      []*labMachine
	deposits int
}

type labMachine struct {
	name, dir string
	port      int // the first of four
	seeds     []*labMachine
	node      *node.Node // nil while it is off
}

func (m *labMachine) address(offset int) string { return fmt.Sprint("127.0.0.1:", m.port+offset) }

// newLab starts a secured cluster whose nodes all have each other as seeds.
func newLab(t *testing.T, size int) (*lab, []*labMachine) {
	t.Helper()
	secure(t)
	l := &lab{t: t}
	for i := range size {
		l.initial = append(l.initial, fmt.Sprint("n", i+1))
		l.add(l.initial[i])
	}
	nodes := slices.Clone(l.all)
	for _, m := range nodes {
		m.seeds = nodes
	}
	t.Cleanup(func() { l.kill(l.all...) })
	l.serve(nodes...)
	l.deposit(nodes[0], 4)
	return l, nodes
}

func (l *lab) add(name string, seeds ...*labMachine) *labMachine {
	m := &labMachine{name: name, dir: l.t.TempDir(), port: 10000 + 4*len(l.all), seeds: seeds}
	l.all = append(l.all, m)
	return m
}

// clone returns a machine with a copy of a stopped one's disk.
func (l *lab) clone(m *labMachine) *labMachine {
	l.t.Helper()
	c := l.add(m.name, m.seeds...)
	noError(l.t, os.CopyFS(c.dir, os.DirFS(m.dir)))
	return c
}

// snapshot restarts a node, and returns a clone from in between.
func (l *lab) snapshot(m *labMachine) *labMachine {
	l.t.Helper()
	l.kill(m)
	defer l.serve(m)
	return l.clone(m)
}

// drill stops a cluster, and lets clones run as a cluster of their own. The originals go on before or after that.
func (l *lab) drill(nodes []*labMachine, beside bool) (clones []*labMachine) {
	l.t.Helper()
	l.kill(nodes...)
	for _, m := range nodes {
		clones = append(clones, l.clone(m))
	}
	for _, c := range clones {
		c.seeds = clones
	}
	if beside {
		l.serve(nodes...)
	}
	l.serve(clones...)
	<-time.After(stampsSpread)
	l.kill(clones...)
	if !beside {
		l.serve(nodes...)
	}
	l.deposit(nodes[0], 4)
	<-time.After(stampsSpread)
	return clones
}

// stampsSpread is how long the nodes may take to learn each other's stamps.
const stampsSpread = 8 * time.Second

func (l *lab) tryStart(m *labMachine) (err error) {
	cfg := node.Config{
		ID: m.name, Dir: m.dir, Cluster: "shop", InitialNodes: l.initial, Init: true, Shards: 2, FreeMin: 1 << 20, Kinds: account.Kinds(),
		GRPC: m.address(0), HTTP: m.address(1), Gossip: m.address(2), Raft: m.address(3), Logger: testnode.Logger(l.t, m.name),
	}
	for _, seed := range m.seeds {
		cfg.Join = append(cfg.Join, seed.address(2))
	}
	credentialsOf(l.t).Configure(&cfg)
	m.node, err = node.Start(l.t.Context(), cfg)
	return err
}

func (l *lab) start(machines ...*labMachine) {
	l.t.Helper()
	for _, m := range machines {
		noError(l.t, l.tryStart(m))
	}
}

func (l *lab) serve(machines ...*labMachine) {
	l.t.Helper()
	l.start(machines...)
	for _, m := range machines {
		testnode.AwaitReady(l.t, m.node)
	}
}

func (l *lab) kill(machines ...*labMachine) {
	for _, m := range machines {
		if m.node != nil {
			_ = m.node.Kill() // it repeats the failure of the log
			m.node = nil
		}
	}
}

func (l *lab) stop(machines ...*labMachine) {
	l.t.Helper()
	for _, m := range machines {
		noError(l.t, m.node.Stop(l.t.Context()))
		m.node = nil
	}
}

// exits waits until a node ends with an error that has a text.
func (l *lab) exits(m *labMachine, text string) {
	l.t.Helper()
	select {
	case err := <-m.node.Failed():
		if !strings.Contains(err.Error(), text) {
			l.t.Fatalf("%s exits with %q, want %q", m.name, err, text)
		}
	case <-time.After(time.Minute):
		l.t.Fatalf("%s does not exit: %+v", m.name, m.node.Readiness())
	}
	l.kill(m)
}

// supervise restarts the nodes that exit, until all have been ready for a while.
func (l *lab) supervise(machines ...*labMachine) {
	l.t.Helper()
	since := time.Now()
	testutil.WaitUntil(l.t, "all nodes to stay ready", func() bool {
		<-time.After(200 * time.Millisecond)
		for _, m := range machines {
			if len(m.node.Failed()) > 0 {
				l.kill(m)
				l.start(m)
			}
			if !m.node.Readiness().Ready {
				since = time.Now()
			}
		}
		return time.Since(since) > 3*time.Second
	})
}

func (l *lab) writ(m *labMachine, args ...string) result {
	l.t.Helper()
	res := call(l.t, append(args, "--addr", m.address(0))...)
	if res.status != 0 {
		l.t.Fatalf("%v: %v", args, res)
	}
	return res
}

func (l *lab) deposit(m *labMachine, times int) {
	l.t.Helper()
	for range times {
		l.deposits++
		l.writ(m, "submit", "--kind", "account", "--id", fmt.Sprint(l.deposits%8), "--key", fmt.Sprint(l.deposits), "--command", "Deposit", "--json", `{"amount_minor": 1, "currency": "EUR"}`)
		<-time.After(60 * time.Millisecond)
	}
}

// problems returns the messages of the cluster's problems that have a code, or of all for "".
func (l *lab) problems(m *labMachine, code string) (messages []string) {
	l.t.Helper()
	status := &nodev1.StatusResponse{}
	noError(l.t, protojson.Unmarshal([]byte(l.writ(m, "cluster", "status", "--json").out), status))
	for _, p := range status.GetProblems() {
		if code == "" || p.GetCode() == code {
			messages = append(messages, problem.Text(p))
		}
	}
	return messages
}

func (l *lab) lists(m *labMachine, code string, texts ...string) {
	l.t.Helper()
	testutil.WaitFor(l.t, func(context.Context) (any, error) {
		all := strings.Join(l.problems(m, code), "\n")
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(all, text) }) {
			<-time.After(time.Second)
			return nil, fmt.Errorf("the problems %s are %q, want %q", code, all, texts)
		}
		return nil, nil
	})
}

// staysHealthy checks for two rounds of the seeds that no problem of this file is listed, and then that none is.
func (l *lab) staysHealthy(m *labMachine) {
	l.t.Helper()
	for range 13 {
		status := l.writ(m, "cluster", "status").out
		for _, code := range []string{problem.SeedsStale, problem.NameConflict, problem.HistoryForked, problem.CommandsMayBeLost} {
			if strings.Contains(status, code) {
				l.t.Fatal(status)
			}
		}
		<-time.After(2 * time.Second)
	}
	if list := l.problems(m, ""); len(list) > 0 {
		l.t.Errorf("the problems are %q", list)
	}
}

// keepData fails if a node has exited, or has set data aside.
func (l *lab) keepData(machines ...*labMachine) {
	l.t.Helper()
	for _, m := range machines {
		if m.node != nil && len(m.node.Failed()) > 0 {
			l.t.Errorf("%s has exited: %v", m.name, <-m.node.Failed())
		}
		if found, _ := filepath.Glob(filepath.Join(m.dir, "quarantine", "*")); len(found) > 0 {
			l.t.Errorf("%s has %v", m.name, found)
		}
	}
}

// replaceByName gives a node an empty disk.
func (l *lab) replaceByName(m *labMachine) {
	l.t.Helper()
	l.kill(m)
	m.dir = l.t.TempDir()
	l.serve(m)
}

func TestHealthyClustersListNoCopiesOrSeeds(t *testing.T) {
	t.Parallel()
	for name, happen := range map[string]func(l *lab, n []*labMachine){
		"a long outage": func(l *lab, n []*labMachine) {
			l.kill(n...)
			<-time.After(30 * 24 * time.Hour)
			l.serve(n...)
		},
		"moved volumes": func(l *lab, n []*labMachine) {
			l.stop(n...)
			for _, m := range n {
				moved := l.clone(m)
				m.dir, m.port = moved.dir, moved.port
			}
			l.serve(n...)
		},
		"a rescheduled pod": func(l *lab, n []*labMachine) {
			l.kill(n[1])
			n[1].port += 1000
			l.serve(n[1])
		},
		"a node replaced by its name": func(l *lab, n []*labMachine) { l.replaceByName(n[1]) },
		"a reverted node": func(l *lab, n []*labMachine) {
			older := l.snapshot(n[1])
			l.deposit(n[0], 4)
			l.kill(n[1])
			n[1].dir = older.dir
			l.start(n[1])
			l.exits(n[1], "is an older copy")
			l.serve(n[1])
		},
		"a first node that the others join": func(l *lab, n []*labMachine) {
			l.kill(n...)
			n[0].seeds, n[1].seeds, n[2].seeds = nil, n[:1], n[:1]
			l.serve(n...)
		},
		"a restore": func(l *lab, n []*labMachine) {
			place := l.t.TempDir()
			l.writ(n[0], "backup", "create", "--unencrypted", "--to", place)
			l.deposit(n[0], 4)
			l.kill(n...)
			n[0].dir, _ = restoreBackup(l.t, place)
			n[1].dir, n[2].dir = l.t.TempDir(), l.t.TempDir()
			l.serve(n...)
			l.writ(n[0], "cluster", "resume")
		},
		"a customer's erasure": func(l *lab, n []*labMachine) {
			place := l.t.TempDir()
			l.writ(n[0], "backup", "create", "--unencrypted", "--to", place)
			l.deposit(n[0], 8)
			l.writ(n[0], "cluster", "compact", "--purge-log")
			if res := l.writ(n[0], "backup", "create", "--unencrypted", "--to", place, "--keep", "1"); !strings.Contains(res.out, "removed") || strings.Contains(res.err, "warning") {
				l.t.Error(res)
			}
		},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			l, n := newLab(t, 3)
			happen(l, n)
			l.deposit(n[0], 2)
			l.staysHealthy(n[0])
		})
	}
	virtual.Run(t, "a single node", func(t *testing.T) {
		l, n := newLab(t, 1)
		l.kill(n...)
		n[0].seeds = append(n, l.add("n2"))
		l.serve(n...)
		l.staysHealthy(n[0])
	})
}

func TestStaleSeedsAreNoticed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		l, n := newLab(t, 3)
		added := l.add("n4", n[0])
		l.serve(added)
		if res := l.writ(n[1], "cluster", "remove", "n3", "--dry-run"); strings.Contains(res.err, "seed") {
			t.Error(res)
		}
		l.writ(n[1], "cluster", "remove", "n1").says(t, 0, "no seed of n4 leads")
		l.lists(n[1], problem.SeedsStale, "n4: ", "is the removed node n1")
		l.writ(n[1], "cluster", "status").says(t, 0, "4 nodes")
		l.stop(n[0])

		testutil.WaitUntil(t, "n1 to be left out", func() bool { return strings.Contains(l.writ(n[1], "cluster", "status").out, ", 3 nodes") })
		if res := l.writ(n[1], "cluster", "nodes"); strings.Contains(res.out, "n1") {
			t.Error(res)
		}
		l.writ(n[1], "cluster", "status", "--all").says(t, 0, "4 nodes", "removed")
		l.writ(n[1], "cluster", "nodes", "--json").says(t, 0, "REMOVED")

		l.kill(added)
		l.serve(added) // the others find it
		l.lists(n[1], problem.SeedsStale, n[0].address(2)+" does not answer")

		l.kill(l.all...)
		l.serve(n[1], n[2])
		l.start(added)
		testutil.WaitUntil(t, "readiness to name the seed", func() bool {
			_, text := fetch(t, http.MethodGet, credentialsOf(t).URL(added.address(1)+"/readyz"))
			return strings.Contains(text, "no answer from "+n[0].address(2))
		})
		l.kill(added)
		added.seeds = n
		l.serve(added)
		l.staysHealthy(n[1])
	})
}

func TestForgottenCopyQuarantinesNobody(t *testing.T) {
	t.Parallel()
	for name, beside := range map[string]bool{"after a drill": false, "from staging": true} {
		virtual.Run(t, name, func(t *testing.T) {
			l, n := newLab(t, 3)
			forgotten := l.drill(n, beside)[0]
			l.kill(n[0])
			forgotten.seeds = n
			l.start(forgotten)
			l.exits(forgotten, "has forked from that of n2, n3")
			l.lists(n[1], problem.HistoryForked, "n2: its history has forked from that of n1")
			l.serve(n[0])
			<-time.After(time.Minute)
			l.staysHealthy(n[0])
			l.keepData(l.all...)
		})
	}
	// Each original meets the copy before it has a majority, and has forgotten the stamps of the copy's incarnation.
	virtual.Run(t, "of a node that was replaced by its name", func(t *testing.T) {
		l, n := newLab(t, 3)
		forgotten := l.drill(n, false)[0]
		l.replaceByName(n[0])
		<-time.After(stampsSpread)
		l.kill(n...)
		forgotten.seeds = n
		l.start(forgotten, n[1])
		<-time.After(stampsSpread)
		l.serve(n[2])
		l.deposit(n[1], 2)
		l.keepData(n...)
	})
	virtual.Run(t, "while a majority shares the history", func(t *testing.T) {
		l, n := newLab(t, 5)
		clones := l.drill(n, false)[2:]
		l.kill(n[2:]...)
		for _, c := range clones {
			c.seeds = n
		}
		l.start(clones...)
		l.lists(n[0], problem.HistoryForked, "n1: its history has forked from that of n3, n4, n5")
		<-time.After(stampsSpread)
		l.keepData(n...)
	})
}

// The copy's registry has another incarnation for the witness, but an earlier one.
func TestOlderCopyBelievesASuccessor(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		l, n := newLab(t, 3)
		l.stop(n[0])
		older := l.clone(n[0])
		l.serve(n[0])
		l.replaceByName(n[1])
		l.deposit(n[0], 4)
		<-time.After(stampsSpread)
		l.kill(n[0], n[2])
		l.start(older)
		l.exits(older, "node n2 has seen")
	})
}

func TestCloneCannotTakeItsOriginalsPlace(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		l, n := newLab(t, 3)
		clone := l.snapshot(n[0])
		l.deposit(n[0], 4)
		l.start(clone)
		l.exits(clone, "is running already")
		l.lists(n[1], problem.NameConflict, "n1: ", clone.address(2))
		l.stop(n[0])
		l.start(clone)
		l.exits(clone, "must not take its place")
		if err := l.tryStart(clone); err == nil || !strings.Contains(err.Error(), "is a clone of node n1") {
			t.Fatalf("the clone starts: %v", err)
		}
		l.serve(n[0])
		l.keepData(l.all...)

		// The original loses a conflict too, and forgets it once it has been accepted.
		empty := l.add("n1", n...)
		l.stop(n...)
		l.start(empty)
		<-time.After(time.Second)
		n[0].seeds = append(n, empty)
		l.start(n[0])
		l.exits(n[0], "is running already")
		l.kill(empty)
		l.serve(n...)
		<-time.After(stampsSpread)
		older := l.snapshot(n[0])
		l.deposit(n[0], 4)
		l.kill(n[0])
		l.start(older)
		l.exits(older, "move the damaged data to quarantine")
		l.serve(older)
	})
}

// n1 is reverted and starts with n3, which has missed eight commands. Only n2 has them.
func TestCopyThatHasVotedIsReported(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end              func(*lab, ...*labMachine)
		later, contracts int
	}{
		"after a power cut":           {(*lab).kill, 4, 0},
		"with another meta state":     {(*lab).kill, 4, 3},
		"with nothing new":            {(*lab).stop, 0, 0},
		"with more than the lost log": {(*lab).stop, 30, 0},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			l, n := newLab(t, 3)
			l.kill(n[2], n[0])
			older := l.clone(n[0])
			l.serve(n[0])
			l.deposit(n[0], 8)
			for i := range c.contracts {
				l.writ(n[0], "contract", "set", fmt.Sprintf("--kind=account=%dh", 48+i))
			}
			c.end(l, n[0], n[1])
			n[0].dir = older.dir
			l.serve(n[0], n[2])
			l.deposit(n[0], c.later)
			l.start(n[1])
			l.exits(n[0], "node n2 has seen")
			l.start(n[0])
			l.supervise(n...)
			l.lists(n[2], problem.CommandsMayBeLost, "n1: it has voted", "acknowledged from 20", "Node n2 may hold the only record", "are kept in")
			// Each shard may have taken another side, so the ends of lanes may disagree.
			if res := call(t, "audit", "--addr", n[0].address(0)); !strings.Contains(res.out, "replicas equal: true") {
				t.Error(res)
			}

			// Whichever side has lost the election, its commands can be recovered.
			keys := func(dirs ...string) (sum int) {
				var report struct{ Shards []struct{ Keys int } }
				res := call(t, slices.Concat([]string{"cluster", "recover", "--id", "n1", "--dir", t.TempDir(), "--empty-shards", "--yes", "--json"}, dirs)...)
				if err := json.Unmarshal([]byte(res.out), &report); err != nil {
					t.Fatal(res)
				}
				for _, s := range report.Shards {
					sum += s.Keys
				}
				return sum
			}
			l.stop(n...)
			kept, _ := filepath.Glob(filepath.Join(filepath.Dir(n[1].dir), "*", "quarantine", "diverged-*"))
			found := keys(n[2].dir)
			for _, dir := range kept {
				if files, _ := os.ReadDir(filepath.Join(dir, "shards")); len(files) > 0 {
					found += keys(dir)
				}
			}
			if found < l.deposits {
				t.Errorf("%d of %d commands are left, with %v", found, l.deposits, kept)
			}

			for _, m := range n {
				noError(t, os.RemoveAll(filepath.Join(m.dir, replica.PossibleLossFile)))
			}
			l.serve(n...)
			l.deposit(n[0], 2)
			if list := l.problems(n[0], problem.CommandsMayBeLost); len(list) > 0 {
				t.Error(list)
			}
		})
	}
}

func TestBackupLocationHoldsOneHistory(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		staging func(*lab, *labMachine)
		status  int
		says    string
	}{
		"a shorter log": {func(*lab, *labMachine) {}, 1, "ends at entry"},
		"another log": {func(l *lab, m *labMachine) {
			<-time.After(time.Second) // in virtual time, two entries could otherwise have the same time and content
			l.deposit(m, 40)
		}, 1, "differs"},
		"no log": {func(l *lab, m *labMachine) {
			l.deposit(m, 40)
			l.writ(m, "cluster", "compact", "--purge-log")
		}, 0, "no backups are removed this time"},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			l, n := newLab(t, 1)
			create := []string{"backup", "create", "--to", t.TempDir(), "--unencrypted", "--full", "--keep"}
			l.writ(n[0], append(create, "2")...)
			staging := l.snapshot(n[0])
			staging.seeds = nil
			l.deposit(n[0], 8)
			l.writ(n[0], append(create, "2")...)
			l.serve(staging)
			c.staging(l, staging)
			call(t, append(create, "1", "--addr", staging.address(0))...).says(t, c.status, c.says)
			if left, _ := os.ReadDir(create[3]); len(left) != 3-c.status {
				t.Errorf("the location has %v", left)
			}
			if c.status == 0 {
				l.writ(staging, append(create, "1")...).says(t, 0, "removed")
			}
		})
	}
	virtual.Run(t, "a split that the clone lacks", func(t *testing.T) {
		l, n := newLab(t, 1)
		staging, place := l.snapshot(n[0]), t.TempDir()
		staging.seeds = nil
		l.writ(n[0], "backup", "create", "--unencrypted", "--to", place)
		l.writ(n[0], "cluster", "split", "--to", "4")
		l.writ(n[0], "backup", "create", "--unencrypted", "--to", place, "--keep", "1").says(t, 0, "removed")
		l.serve(staging)
		call(t, "backup", "run", "--unencrypted", "--to", place, "--addr", staging.address(0)).says(t, 1, "has never had", "Either this cluster or", "a new location")
	})
	// The cluster has a note only of its latest backup.
	virtual.Run(t, "two locations", func(t *testing.T) {
		l, n := newLab(t, 1)
		places := []string{t.TempDir(), t.TempDir()}
		for round := range 4 {
			l.deposit(n[0], 1)
			if res := l.writ(n[0], "backup", "create", "--unencrypted", "--to", places[round%2], "--keep", "1"); strings.Contains(res.err, "warning") {
				t.Error(res)
			}
		}
	})
}

func TestRemovedAppLeavesNoSeries(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := operate(t, 1, account.Kinds)
		c.writ("deploy", "--file", manifestFileOf(t, visitsApp(false)), "--min-workers", "0")
		series := func() bool {
			return strings.Contains(getPage(t, c.Addresses("n1").HTTP+"/metrics"), "writ_worker_failures_total{")
		}
		eventually(t, series)
		c.writ("apps", "remove", visitsApp(false).Name, "--yes")
		eventually(t, func() bool { return !series() })
	})
}
