package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/base/syncutil"
	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
	testingv1 "writ/test/proto/writ/testing/v1"
)

func (o operated) try(args string, more ...string) result {
	return call(o.t, append(append(strings.Fields(args), more...), "--addr", o.Addresses("n1").GRPC)...)
}

const depositWithKey = `submit --entity account/alice --command Deposit --data {"amount_minor":5,"currency":"EUR"} --key`

func TestCopyWithProductionsFlagsStopsNobody(t *testing.T) {
	for _, how := range []string{"restore", "recover"} {
		virtual.Run(t, how, func(t *testing.T) {
			named := func(cfg *node.Config) { cfg.Cluster = "shop" }
			oldDir, archive, snapshot, dir := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "n1"), t.TempDir()
			old := operate(t, 1, account.Kinds, named, on(oldDir))
			old.try(depositWithKey, "first").says(t, 0, "executed")
			old.backUp(archive)
			old.Kill("n1")
			noError(t, os.CopyFS(snapshot, os.DirFS(oldDir)))
			old.Restart("n1")
			source := map[string][]string{"restore": {"backup", "restore", "--from", archive}, "recover": {"cluster", "recover", snapshot, "--yes"}}[how]
			call(t, append(source, "--id", "copy", "--dir", dir)...).says(t, 0)

			config := newByHand(t, "copy").config("copy")
			config.Cluster, config.Dir, config.Kinds, config.Join = "shop", dir, account.Kinds(), []string{old.Addresses("n1").Gossip}
			copied, err := node.Start(t.Context(), config)
			noError(t, err)
			defer func() { noError(t, copied.Stop(t.Context())) }()
			writ := func(args string) result {
				return call(t, append(strings.Fields(args), "--addr", copied.Addresses().GRPC)...)
			}
			eventually(t, func() bool { return strings.Contains(copied.Readiness().Reasons["cluster"], "is still running on n1") })
			writ("cluster resume --wait 5s").says(t, exitcode.Failed, "is still running on n1")

			writ("read --entity account/alice").says(t, 0, `"5"`)
			writ(depositWithKey+" first").says(t, 0, "replayed")
			refused := func() { // the status is that of an unknown outcome if the timeout cuts an attempt short
				if res := writ(depositWithKey + " second"); res.status == 0 || !strings.Contains(res.err, "takes no commands") {
					t.Errorf("a command before staging: %v", res)
				}
			}
			refused()
			writ(`entities repair --entity account/alice --if-version 1 --state {"amount_minor":7,"currency":"EUR"}`).says(t, 0)
			writ("cluster stage --dry-run").says(t, 0, "would execute")
			refused()
			writ("cluster stage").says(t, 0)
			writ(depositWithKey+" second").says(t, 0, "executed")

			// A client that has read from the copy does not turn away from production.
			both, err := client.New(client.Config{Addresses: []string{copied.Addresses().GRPC, old.Addresses("n1").GRPC}})
			noError(t, err)
			defer func() { _ = both.Close() }()
			old.try(`submit --entity account/bob --key k --command Deposit --data {"amount_minor":5,"currency":"EUR"}`).says(t, 0, "executed")
			seen := map[int]int{}
			for range 10 { // lists go to the nodes in turn
				accounts := 0
				for _, err := range client.List(t.Context(), both, account.Accounts, client.ListOptions{}) {
					noError(t, err)
					accounts++
				}
				seen[accounts]++
			}
			if ready := old.Node("n1").Readiness(); !ready.Ready || seen[2] < 2 {
				t.Errorf("production is %+v, and has answered %d of 10 lists", ready, seen[2])
			}

			old.Kill("n1")
			writ("cluster resume").says(t, 0, "timers are running")
			writ("cluster stage").says(t, exitcode.Failed, "has not been resumed")
		})
	}
}

func TestFastClockCausesNoDuplicateAfterARestore(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		old, archive := operate(t, 1, account.Kinds), t.TempDir()
		old.backUp(archive)
		ahead := func(d time.Duration) string { return "--issued-at=" + time.Now().Add(d).Format(time.RFC3339Nano) }
		old.try(depositWithKey, "k", ahead(70*time.Second)).says(t, exitcode.Refused, "set the clock")
		issued := ahead(59 * time.Second)
		old.try(depositWithKey, "k", issued).says(t, 0, "executed")
		old.Kill("n1")

		dir, _ := restoreBackup(t, archive)
		r := operate(t, 1, account.Kinds, on(dir))
		r.writ("cluster", "resume")
		r.try(depositWithKey, "k", issued).says(t, exitcode.Unknown, "EXPIRED")
		r.try(depositWithKey, "new").says(t, 0, "executed")
	})
}

func TestForcedRecoveryInterruptsTheJobsThatItMayHaveCut(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		oldDir, dir := t.TempDir(), t.TempDir()
		old := operate(t, 1, account.Kinds, on(oldDir), func(cfg *node.Config) { cfg.Shards = 2 })
		changeAllShards := func(key string) {
			for id := range strings.FieldsSeq("a b c d e f g h") {
				old.try(strings.Replace(depositWithKey, "alice", id, 1), key).says(t, 0, "executed")
			}
		}
		const job = `entities send --kind account --prefix a --command Deposit --data {"amount_minor":5,"currency":"EUR"} --name`
		changeAllShards("before")
		old.try(job, "early").says(t, 0)
		syncutil.Sleep(t.Context(), time.Second)
		changeAllShards("between")
		syncutil.Sleep(t.Context(), time.Second)
		old.try(job, "late").says(t, 0)
		old.Kill("n1")

		call(t, "cluster", "recover", oldDir, "--id", "n1", "--dir", dir, "--yes").says(t, 0)
		r := operate(t, 1, account.Kinds, on(dir))
		r.writ("cluster", "resume")
		r.try("jobs show early --json").says(t, 0, "DONE")
		r.try(job, "late").says(t, exitcode.Unknown, "interrupted")
		r.try(job, "new").says(t, 0)
	})
}

func TestResumeCanHoldOverdueTimers(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const order entity.Name[*testingv1.Told] = "order"
		act := entity.NewCommand[*testingv1.Act, *testingv1.Told](order)
		kinds := func() []entity.Definer {
			k := order.Kind()
			act.Handle(k, func(c *entity.Context, s *testingv1.Told, a *testingv1.Act) (*testingv1.Told, error) {
				s.Text += a.GetWhat() + " "
				c.CancelTimer("timeout")
				if a.GetWhat() == "placed" {
					c.SetTimer("timeout", entity.Timer{After: 30 * time.Second, Command: &testingv1.Act{What: "expired"}})
				}
				return s, nil
			})
			return []entity.Definer{k}
		}
		old, archive := operate(t, 1, kinds), t.TempDir()
		for _, id := range []string{"paid", "unpaid"} {
			entitytest.Call(t, old.Client(), act, id, &testingv1.Act{What: "placed"})
		}
		old.backUp(archive)
		old.Kill("n1")

		dir, _ := restoreBackup(t, archive)
		r := operate(t, 1, kinds, on(dir))
		r.writ("cluster", "resume", "--hold-timers").says(t, 0, "TIMERS ARE HELD")
		syncutil.Sleep(t.Context(), time.Minute)
		if got := entitytest.Call(t, r.Client(), act, "paid", &testingv1.Act{What: "paid"}).GetText(); got != "placed paid " {
			t.Errorf("the paid order: %s", got)
		}
		r.writ("cluster", "resume").says(t, 0, "timers are running")
		awaitText(t, func() string { return r.writ("read", "--entity", "order/unpaid").out }, "placed expired")
		r.try("cluster resume --hold-timers").says(t, exitcode.Failed, "running already")
	})
}
