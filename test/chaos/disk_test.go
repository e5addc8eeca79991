package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// shardOf is the shard that a file's name tells.
func shardOf(t *testing.T, file string) uint32 {
	t.Helper()
	var shard uint32
	_, err := fmt.Sscanf(filepath.Base(file), "shard-%d-", &shard)
	must(t, err)
	return shard
}

// quarantined waits until a node says over HTTP that it is not ready, and of the
// shard that its replica is in quarantine; it lives on.
func (r *rig) quarantined(ctx context.Context, node string, shard uint32) {
	r.t.Helper()
	begin := time.Now()
	var seen []string
	err := eventually(ctx, fmt.Sprintf("readiness speaks of shard %d", shard), func(ctx context.Context) error {
		why, err := ReadinessOf(ctx, r.cluster, node)
		if err != nil {
			return err
		}
		reason := why.Shards[shard]
		if len(seen) == 0 || seen[len(seen)-1] != reason {
			seen = append(seen, reason)
		}
		switch {
		case why.Ready && strings.Contains(r.process.Since(node), "quarantined"):
			return nil // rebuilt before anybody looked
		case why.Ready:
			return &finalError{fmt.Errorf("%s is ready again; it had said %q", node, seen)}
		case strings.HasPrefix(reason, "quarantined: "):
			return nil
		}
		return fmt.Errorf("%+v", why)
	})
	must(r.t, err)
	r.t.Logf("%s says after %v of shard %d: %s", node, time.Since(begin).Round(time.Millisecond), shard, seen[len(seen)-1])
	r.wantAlive(ctx, node)
}

// damage is one way to spoil a shard's file.
type damage struct {
	name string
	do   func(file, other string) error
}

func damages() []damage {
	return []damage{
		{"zero length", func(file, _ string) error { return os.Truncate(file, 0) }},
		{"swapped", func(file, other string) error {
			return errors.Join(os.Rename(file, file+".tmp"), os.Rename(other, file), os.Rename(file+".tmp", other))
		}},
		{"bits flipped", flipBits},
		// Within the pages in use: bbolt's files have a long unused tail.
		{"truncated", func(file, _ string) error { return os.Truncate(file, 5*4096) }},
		{"deleted", func(file, _ string) error { return os.Remove(file) }},
		{"foreign", func(file, _ string) error {
			return os.WriteFile(file, bytes.Repeat([]byte("this is not a shard\n"), 4096), 0o600)
		}},
	}
}

// flipBits spoils every page but the first few; those hold the free list and
// the roots in a young file, so both kinds of page are hit.
func flipBits(file, _ string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	for at := 2*4096 + 20; at < len(content); at += 1024 {
		content[at] ^= 0x5a
	}
	return os.WriteFile(file, content, 0o600)
}

// copyDirectory copies a data directory.
func copyDirectory(t *testing.T, from, to string) {
	t.Helper()
	must(t, os.CopyFS(to, os.DirFS(from)))
}

// A node's files are damaged while it is down. It sets a shard's file aside and rebuilds that replica, or comes
// back as a new incarnation if its log is damaged. The others serve meanwhile, and nothing is forgotten.
func TestProcessDamage(t *testing.T) {
	beside(t)
	r, ctx := start(t, ProcessConfig{}), within(t, 8*time.Minute)
	nodes := r.cluster.Nodes()
	r.deposits(ctx, "dam-", 200)
	deposits := 200
	recovers := func(node, logged string) {
		t.Helper()
		deposits++
		r.deposits(ctx, fmt.Sprint("beside-", deposits), 1)
		must(t, AwaitReady(ctx, r.cluster, nodes...))
		r.awaitLog(node, logged)
		if keys := r.audit().Keys; keys != uint64(deposits) || !r.deposit(ctx, "dam-1", "open-dam-1", 100).Replayed {
			t.Fatalf("%d of %d keys are stored, or one is not replayed", keys, deposits)
		}
		must(t, r.money(r.side.Ops(), touched(r.side.Ops())))
	}
	for i, d := range damages() {
		node := nodes[i%len(nodes)]
		t.Logf("a shard file of %s: %s", node, d.name)
		r.stop(node)
		files := r.files(node, "shards/shard-*.db")
		must(t, d.do(files[i], files[i+1]))
		must(t, r.cluster.Start(node))
		r.quarantined(within(t, 30*time.Second), node, shardOf(t, files[i]))
		recovers(node, "quarantined")
	}

	r.stop("n1")
	r.up("n1")
	if text := r.process.Since("n1"); strings.Contains(text, "quarantined") || strings.Contains(text, "dropped") {
		t.Errorf("n1 speaks of a replica that was rebuilt before its restart: %s", text)
	}

	t.Log("the log of n2")
	r.kill("n2")
	r.truncate("n2", "log/MANIFEST-*")
	must(t, r.cluster.Start("n2"))
	recovers("n2", "starting again in this process")

	t.Log("the logs of most nodes, which must not form a cluster again")
	r.kill(nodes...)
	r.truncate("n1", "log/MANIFEST-*")
	r.truncate("n2", "log/MANIFEST-*")
	for _, node := range nodes {
		must(t, r.cluster.Start(node))
	}
	r.awaitUnready("n1", "the data was moved to")
	r.awaitUnready("n2", "the data was moved to")
	if ready, text := Ready(ctx, r.cluster, "n3"); ready {
		t.Errorf("n3 is ready without a majority: %s", text)
	}
}

// files returns the files in a node's directory that match a pattern. There must be one.
func (r *rig) files(node, pattern string) []string {
	r.t.Helper()
	paths, err := filepath.Glob(filepath.Join(r.process.Dir(node), pattern))
	if len(paths) == 0 {
		r.t.Fatalf("%s has no %s: %v", node, pattern, err)
	}
	return paths
}

// truncate empties the files in a node's directory that match a pattern.
func (r *rig) truncate(node, pattern string) {
	r.t.Helper()
	for _, path := range r.files(node, pattern) {
		must(r.t, os.Truncate(path, 0))
	}
}

// A follower loses its disk after a write that only it and the leader have, and comes back under its old name
// while the leader is down. It must not form a majority with the node that lacks the write.
func TestProcessWipedDisk(t *testing.T) {
	beside(t)
	r, ctx := start(t, ProcessConfig{Args: []string{"--shards", "1"}}), within(t, 4*time.Minute)
	r.kill("n3")
	op := Op{Action: Deposit, Account: "x", Key: "precious", Amount: 5}
	first := (&Library{Client: r.client}).Do(ctx, op)
	r.kill("n2")
	must(t, r.cluster.Wipe("n2"))
	must(t, r.cluster.Start("n2"))
	r.kill("n1")
	must(t, r.cluster.Start("n3"))
	read := (&Rounds{Links: r.links, Nodes: []string{"n2", "n3"}}).Do(within(t, 10*time.Second), Op{Action: Read, Account: "x"})
	if read.Verdict == Executed && read.Balance.Amount != op.Amount {
		t.Errorf("an acknowledged write is gone: %+v", read)
	}
	r.up("n1")
	must(t, AwaitReady(ctx, r.cluster, r.cluster.Nodes()...))
	if again := (&Library{Client: r.client}).Do(ctx, op); first.Verdict != Executed || !again.Replayed || !again.Same(first) {
		t.Errorf("the key was answered %+v, and then %+v", first, again)
	}
	r.audit()
}

// A second process with the directory of a running node, a copy of it, or one of its ports exits with the
// reason, and disturbs nobody.
func TestProcessSecondProcessIsRefused(t *testing.T) {
	beside(t)
	r, copied := start(t, ProcessConfig{}), filepath.Join(t.TempDir(), "copy")
	r.kill("n1")
	copyDirectory(t, r.process.Dir("n1"), copied)
	r.up("n1")
	taken, free := r.cluster.Addrs("n1"), prepare(t, ProcessConfig{Nodes: []string{"n1"}}).cluster.Addrs("n1")
	for _, c := range []struct{ dir, http, raft, want string }{
		{r.process.Dir("n1"), free.HTTP, free.Raft, "in use by another process"},
		{copied, free.HTTP, free.Raft, taken.Gossip},
		{copied, taken.HTTP, free.Raft, "address already in use"},
		{copied, free.HTTP, taken.Raft, "address already in use"},
	} {
		r.refuses(c.want, "serve", "--id", "n1", "--cluster", "chaos", "--join", taken.Gossip,
			"--dir", c.dir, "--grpc", free.GRPC, "--http", c.http, "--gossip", free.Gossip, "--raft", c.raft)
	}
	must(t, AwaitReady(within(t, time.Minute), r.cluster, r.cluster.Nodes()...))
	r.deposits(within(t, time.Minute), "id-", 20)
	r.audit()
}
