package chaos

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/secured"
	"writ/test/releases"
	"writ/test/servers"
)

// The last release is upgraded to this version, and rolled back.
func TestProcessUpgrade(t *testing.T) {
	beside(t)
	last := releases.Last()
	old, err := last.Binary()
	must(t, err)
	build, to := buildNode, format.Max
	if to == last.Format { // this version has no format of its own yet
		build, to = buildNext, to+1
	}
	next, err := build()
	must(t, err)
	t.Run("nodes", func(t *testing.T) {
		t.Parallel()
		testUpgrade(t, old, next, last.Format, to)
	})
	t.Run("app", func(t *testing.T) {
		t.Parallel()
		testUpgradeOfAnApp(t, last, next, to)
	})
}

// This version can be the older one in an upgrade.
func TestProcessUpgradeToNext(t *testing.T) {
	beside(t)
	old, err := buildNode()
	must(t, err)
	next, err := buildNext()
	must(t, err)
	testUpgrade(t, old, next, format.Max, format.Max+1)
}

// testUpgrade is a rolling upgrade in both directions under load: nodes of two versions serve
// together and write nothing new, all go back, all go forward, and only an
// operator's word lets the new format appear. Then the old version is refused by
// name, with its directory and without.
func testUpgrade(t *testing.T, old, next string, from, to uint32) {
	setup := mixedSetup{secrets: t.TempDir(), database: servers.Postgres(t).URL}
	binaries := []string{next}
	if current, _ := buildNode(); old != current { // otherwise both have the same subcommands
		setup.release, binaries = old, []string{old, next}
	}
	must(t, os.WriteFile(filepath.Join(setup.secrets, "signing"), []byte(strings.Repeat("test", 10)), 0o600))
	benchmarks := secured.Entry{Name: "bench", Tenant: "bench", May: []secured.Role{secured.Application, secured.View, secured.Audit}}
	credentials := secured.New(t, secured.Options{Operator: true, Tokens: map[string]secured.Entry{benchToken: benchmarks}})
	r := start(t, ProcessConfig{Binary: old, Credentials: credentials, Args: []string{"--secrets", setup.secrets}})
	nodes := r.cluster.Nodes()
	ctx := within(t, 10*time.Minute)

	// phase does something under load, and then everything is checked.
	phase := func(name string, do func()) {
		t.Helper()
		config := lightLoad(t)
		config.Prefix = name + "-"
		w, finish := r.load(config)
		do()
		finish()
		for _, op := range w.History().Ops() {
			r.side.Add(op) // the next check is of everything so far
		}
	}
	roll := func(binary string, nodes ...string) {
		t.Helper()
		for _, node := range nodes {
			r.stop(node)
			r.process.SetBinary(node, binary)
			r.up(node)
			r.awaitRegistered(ctx, node, map[string]uint32{old: from, next: to}[binary])
		}
	}
	action := func(action, words string, code int) error {
		t.Helper()
		res, err := r.cli.Run(within(t, time.Minute), "cluster", action, "--addr", r.addr())
		must(t, err)
		if text := string(res.Stdout) + string(res.Stderr); res.Code != code || !strings.Contains(text, words) {
			return fmt.Errorf("writ cluster %s: exit %d, %s; want exit %d, %q", action, res.Code, text, code, words)
		}
		return nil
	}
	order := func(words string, code int) {
		t.Helper()
		r.check("order", action("upgrade", words, code))
	}
	says := func(words string) { // in the end: the node that is asked may be behind the meta group's leader
		t.Helper()
		r.check("status", eventually(within(t, 30*time.Second), words, func(context.Context) error { return action("status", words, 0) }))
	}

	phase("forward", func() {
		order("nothing to do", 0)
		roll(next, nodes[0])
		r.readAcrossVersions(ctx, nodes[0], nodes[1:]...)
		r.operateAcrossVersions(ctx, nodes[0], setup, binaries...)
		order("n2, n3", 1)
		says(fmt.Sprintf("active format %d: not all nodes read %d yet", from, to))
		roll(next, nodes[1:]...)
	})
	says(fmt.Sprintf("active format %d: all nodes read %d", from, to))
	r.wantFormats(ctx, from)
	// The old binary's check finds nothing, although Writ's own stored messages may have new fields.
	r.writ(0, "", "entities", "rewrite", "--kind", "account", "--prefix", "none")
	if res, err := (CLI{Binary: old, Credentials: r.credentials}).Run(ctx, "check", "--addr", r.addr()); err != nil || !strings.HasPrefix(string(res.Stdout), "0 breaking changes, 0 warnings") {
		t.Errorf("writ check before the rollback: %v: %s%s", err, res.Stdout, res.Stderr)
	}
	phase("back", func() {
		roll(old, nodes[1])
		r.operateAcrossVersions(ctx, nodes[1], setup, next)
		order("n2", 1)
		roll(old, nodes[0], nodes[2])
	})
	r.wantFormats(ctx, from)
	roll(next, nodes[0])
	for _, via := range nodes[:2] {
		r.through(via, next, step{benchLine, 0, "failed 0"})
	}
	phase("raised", func() {
		roll(next, nodes[1:]...)
		r.wantFormats(ctx, from)
		order(fmt.Sprintf("is %d now, it was %d", to, from), 0)
		order("nothing to do", 0)
		says(fmt.Sprintf("active format %d\n", to))
	})
	// No node has taken the other version for a copy. These problems would still be listed.
	status, err := r.cli.Run(ctx, "cluster", "status", "--addr", r.addr())
	must(t, err)
	for _, code := range []string{"seeds_stale", "name_conflict", "history_forked", "commands_may_be_lost"} {
		if strings.Contains(string(status.Stdout), code) {
			t.Errorf("after the upgrade: %s", status.Stdout)
		}
	}
	// A deposit in every shard: each has an entry of the new format.
	r.deposits(ctx, "new-", 64)
	r.wantFormats(ctx, to)
	r.audit()

	const tooOld = "start a newer version of the program"
	r.stop(nodes[2])
	r.process.SetBinary(nodes[2], old)
	r.endsWith(nodes[2], tooOld)

	// A directory that does not know of the rise: the node was away, and is put back to
	// the old version. It serves nothing, ends nothing, and disturbs nobody.
	identity := filepath.Join(r.process.Dir(nodes[2]), "node.json")
	text, err := os.ReadFile(identity)
	must(t, err)
	forgotten := strings.Replace(string(text), fmt.Sprintf(`"active_format": %d`, to), fmt.Sprintf(`"active_format": %d`, from), 1)
	if forgotten == string(text) {
		t.Fatalf("no active format in %s", text)
	}
	must(t, os.WriteFile(identity, []byte(forgotten), 0o600))
	must(t, r.cluster.Start(nodes[2]))
	r.awaitUnready(nodes[2], tooOld)
	r.deposits(ctx, "beside-", 64)
	r.wantAlive(ctx, nodes[2])
	_, why := Ready(ctx, r.cluster, nodes[2])
	t.Logf("%s, with the old version on a newer directory, says: %s", nodes[2], why)
	r.kill(nodes[2])

	must(t, r.process.Add("n4"))
	r.process.SetDir("n4", filepath.Join(t.TempDir(), "n4"))
	r.endsWith("n4", tooOld)
	r.process.Remove("n4")
	r.process.SetBinary(nodes[2], next)
	r.up(nodes[2])
	must(t, AwaitReady(ctx, r.cluster, nodes...))
	r.wantFormats(ctx, to)
	r.audit()
	before := r.contents(ctx)

	// The log and the files of the new format are read again after a crash.
	r.kill(nodes...)
	r.up(nodes...)
	report := r.audit()
	if diff := cmp.Diff(before, r.contents(ctx)); diff != "" {
		t.Errorf("the content has changed:\n%s", diff)
	}
	t.Logf("audit: keys %d, effects %d, applied %d, replicas equal %v", report.Keys, report.Effects, report.Applied, report.ReplicasEqual)
}

// awaitRegistered waits until all nodes know the newest format that a node reads. A node can be ready before
// it has registered that.
func (r *rig) awaitRegistered(ctx context.Context, node string, want uint32) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	must(r.t, eventually(ctx, "the registration of "+node, func(ctx context.Context) error {
		for _, asked := range r.running() {
			status, err := r.links.Status(ctx, asked)
			if err != nil {
				return err
			}
			if got := status.GetMeta().GetNodes()[node].GetFormatMax(); got != want {
				return fmt.Errorf("%s says that it reads format %d, want %d", asked, got, want)
			}
		}
		return nil
	}))
}

// wantFormats wants every replica of every node to have applied entries up to one
// format and none that is newer, and the cluster to say that it is active.
func (r *rig) wantFormats(ctx context.Context, want uint32) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	must(r.t, eventually(ctx, fmt.Sprintf("format %d", want), func(ctx context.Context) error {
		for _, node := range r.running() {
			status, err := r.links.Status(ctx, node)
			if err != nil {
				return err
			}
			if active := max(status.GetMeta().GetActiveFormat(), 1); active != want {
				return fmt.Errorf("%s: active format %d", node, active)
			}
			for _, s := range status.GetShards() {
				switch {
				case s.GetFormat() > want:
					return &finalError{fmt.Errorf("%s: shard %d has entries of format %d", node, s.GetShard(), s.GetFormat())}
				case s.GetLocal() && s.GetFormat() != want:
					return fmt.Errorf("%s: shard %d is of format %d", node, s.GetShard(), s.GetFormat())
				}
			}
		}
		return nil
	}))
}

// content is what a shard holds, apart from Raft's own index and term.
type content struct {
	Entities, Live, Expired, Effects, Numbered, Pending, Applied uint64
	Hash                                                         string
}

// contents audits every shard; all replicas must be equal. It waits for those that
// cannot be asked or are no replicas yet.
func (r *rig) contents(ctx context.Context) map[uint32]content {
	r.t.Helper()
	all := map[uint32]content{}
	node := r.running()[0]
	status, err := r.links.Status(ctx, node)
	must(r.t, err)
	for _, s := range status.GetMeta().GetShards() {
		var a *nodev1.AuditShardResponse
		must(r.t, eventually(ctx, fmt.Sprintf("audit of shard %d", s.GetShard()), func(ctx context.Context) (err error) {
			a, err = r.links.Admin(node).AuditShard(ctx, &nodev1.AuditShardRequest{Shard: s.GetShard(), Audit: rand.Text()})
			if err != nil || len(a.GetFindings()) > 0 {
				return err
			}
			for _, replica := range a.GetReplicas() {
				if replica.GetError() != "" {
					return fmt.Errorf("%s: %s", replica.GetNode(), replica.GetError())
				}
			}
			if have, want := len(a.GetReplicas()), len(s.GetReplicas()); have < want {
				return fmt.Errorf("%d of %d replicas", have, want)
			}
			return nil
		}))
		if !a.GetReplicasEqual() || len(a.GetFindings()) > 0 || len(a.GetReplicas()) != len(s.GetReplicas()) {
			r.t.Errorf("shard %d: replicas equal %v, findings %v, replicas %v", s.GetShard(), a.GetReplicasEqual(), a.GetFindings(), a.GetReplicas())
		}
		c := content{
			Entities: a.GetEntities(), Live: a.GetKeysLive(), Expired: a.GetKeysExpired(), Effects: a.GetEffects(),
			Numbered: a.GetRowsNumbered(), Pending: a.GetRowsPending(), Applied: a.GetApplied(),
		}
		if len(a.GetReplicas()) > 0 {
			c.Hash = fmt.Sprintf("%x", a.GetReplicas()[0].GetHash())
		}
		all[s.GetShard()] = c
	}
	return all
}
