package jobs_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/exitcode"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const window = time.Minute

// cluster is a test's cluster, whose kinds can be replaced by a rolling deploy.
type cluster struct {
	*nodetest.Cluster
	t     *testing.T
	nodes []string
	kind  func() entity.Definer
}

func start(t *testing.T, kind func() entity.Definer, nodes ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, nodes: nodes, kind: kind}
	c.Cluster = nodetest.Start(t, len(nodes), func() []entity.Definer { return []entity.Definer{c.kind()} },
		func(cfg *node.Config) { cfg.Window, cfg.RetryHorizon = window, window/2 })
	return c
}

func (c *cluster) deploy(kind func() entity.Definer) {
	c.kind = kind
	for _, name := range c.nodes {
		c.Kill(name)
		c.Restart(name)
	}
}

// writ runs a subcommand of a binary with the given kinds, or else the deployed ones, and requires an exit status.
func (c *cluster) writ(status int, line string, kinds ...entity.Definer) string {
	c.t.Helper()
	if len(kinds) == 0 {
		kinds = []entity.Definer{c.kind()}
	}
	var out, said strings.Builder
	args := append(strings.Fields(line), "--addr", c.Addresses(c.nodes[0]).GRPC)
	if got := cli.Run(c.t.Context(), args, &out, &said, kinds...); got != status {
		c.t.Fatalf("writ %s: status %d, want %d:\n%s%s", line, got, status, &out, &said)
	}
	return out.String() + said.String()
}

func (c *cluster) expect(status int, line, text string, kinds ...entity.Definer) {
	c.t.Helper()
	if out := c.writ(status, line, kinds...); !strings.Contains(strings.Join(strings.Fields(out), " "), text) {
		c.t.Fatalf("writ %s: the output lacks %q:\n%s", line, text, out)
	}
}

// await returns a job as soon as it meets a condition.
func (c *cluster) await(name string, reached func(*nodev1.Job) bool) *nodev1.Job {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; <-time.After(500 * time.Millisecond) {
		job := &nodev1.Job{}
		if err := protojson.Unmarshal([]byte(c.writ(0, "jobs show --json "+name)), job); err != nil {
			c.t.Fatal(err)
		}
		if reached(job) {
			return job
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("the job stays at %v", job)
		}
	}
}

// awaitMetric waits until the first node's metrics have a line.
func (c *cluster) awaitMetric(line string) {
	c.t.Helper()
	testutil.WaitFor(c.t, func(context.Context) ([]byte, error) {
		res, err := http.Get("http://" + c.Addresses(c.nodes[0]).HTTP + "/metrics")
		if err != nil {
			return nil, err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if err == nil && !strings.Contains(string(text), line) {
			err = fmt.Errorf("the metrics lack %s", line)
		}
		return text, err
	})
}

func (c *cluster) submit(ctx context.Context, id string, command proto.Message) error {
	_, err := c.Client().Submit(ctx, "customer", id, client.NewKey(), command, client.SubmitOptions{})
	return err
}

func (c *cluster) create(n int, command proto.Message) {
	c.t.Helper()
	var all errgroup.Group
	all.SetLimit(128)
	for i := range n {
		all.Go(func() error { return c.submit(c.t.Context(), fmt.Sprint("c", i), command) })
	}
	if err := all.Wait(); err != nil {
		c.t.Fatal(err)
	}
}

const notes entity.Table[*v1.Told] = "notes"

// listInState keeps each customer's notes in its state.
func listInState() entity.Definer {
	k := entity.NewKind[*v1.Order]("customer")
	entity.Handle(k, func(_ *entity.Context, s *v1.Order, note *v1.Told) (*v1.Touch, error) {
		s.Notes = append(s.Notes, note.GetText())
		return &v1.Touch{}, nil
	})
	return k
}

// tableOfTold stores as many notes as a command says.
func tableOfTold() entity.Definer {
	k := entity.NewKind[*v1.Order]("customer")
	notes.Keep(k)
	entity.Handle(k, func(c *entity.Context, s *v1.Order, add *v1.Sum) (*v1.Sum, error) {
		for range add.GetOrders() {
			s.AmountMinor++
			notes.Put(c, fmt.Sprintf("%06d", s.GetAmountMinor()), &v1.Told{Text: "street"})
		}
		return add, nil
	})
	return k
}

// unlucky is the number of notes of an entity whose state tableOfAddress fails to upgrade.
const unlucky = 13

// tableOfAddress has another state and another type of entries than tableOfTold. Its command counts the entries
// that have the right content.
func tableOfAddress(upgrade bool) entity.Definer {
	const addresses entity.Table[*v1.Address] = "notes"
	k := entity.NewKind[*v1.Renew]("customer")
	addresses.Keep(k)
	entity.Upgrade(k, func(old *v1.Order) *v1.Renew {
		if old.GetAmountMinor() == unlucky && upgrade {
			panic("on purpose")
		}
		return &v1.Renew{}
	})
	if upgrade {
		entity.UpgradeTable(k, addresses, func(old *v1.Told) *v1.Address { return &v1.Address{Street: old.GetText()} })
	}
	entity.Handle(k, func(c *entity.Context, _ *v1.Renew, _ *v1.Sum) (*v1.Sum, error) {
		sum := &v1.Sum{}
		for _, a := range addresses.Range(c, "", "") {
			if a.GetStreet() == "street" {
				sum.Orders++
			}
		}
		addresses.Put(c, "000001", &v1.Address{Street: "street"})
		return sum, nil
	})
	return k
}

func TestRewriteStoresUpgradedTables(t *testing.T) { virtual.Test(t, testRewriteStoresUpgradedTables) }

func testRewriteStoresUpgradedTables(t *testing.T) {
	c := start(t, tableOfTold, "n1")
	c.create(5, &v1.Sum{Orders: 2})
	for range 18 { // more entries than one step of a rewrite or of a count reads
		c.create(1, &v1.Sum{Orders: 500})
	}
	c.expect(exitcode.Failed, "check", "entity.UpgradeTable", tableOfAddress(false))
	c.expect(0, "check", `table "notes" change from writ.testing.v1.Told to writ.testing.v1.Address, which the deployed binary cannot read`, tableOfAddress(true))
	c.deploy(func() entity.Definer { return tableOfAddress(true) })
	count := `submit --kind customer --id c0 --command writ.testing.v1.Sum --data {} --key `
	c.expect(0, count+"converted", "9002")

	c.expect(0, "entities rewrite --kind customer --dry-run", "5 executed")
	c.expect(0, "entities types", "writ.testing.v1.Address 1 customer entities with table notes writ.testing.v1.Told 5")
	c.expect(exitcode.Failed, "check", "keep the entity.UpgradeTable", tableOfAddress(false))
	c.expect(0, "entities rewrite --kind customer", "5 executed, 0 skipped")
	c.expect(0, "entities rewrite --kind customer", "0 executed, 5 skipped")
	if types := c.writ(0, "entities types --kind customer"); strings.Contains(types, "Told") || strings.Contains(types, "Order") {
		t.Fatalf("former types are left:\n%s", types)
	}
	c.expect(0, "check", "0 breaking changes", tableOfAddress(false))
	c.deploy(func() entity.Definer { return tableOfAddress(false) })
	c.expect(0, count+"stored", "9002")
}

func TestRewriteListsAStateThatFailsToUpgrade(t *testing.T) {
	virtual.Test(t, testRewriteListsAStateThatFailsToUpgrade)
}

func testRewriteListsAStateThatFailsToUpgrade(t *testing.T) {
	c := start(t, tableOfTold, "n1")
	c.create(2, &v1.Sum{Orders: 1})
	c.create(1, &v1.Sum{Orders: unlucky - 1})
	c.deploy(func() entity.Definer { return tableOfAddress(true) })
	c.expect(exitcode.Failed, "entities rewrite --kind customer", "1 executed, 0 skipped, 0 rejected, 1 failed, 0 unknown ID OUTCOME REASON MESSAGE c0 failed UNREADABLE")
}

// scripted reacts to a job's command as each entity's currency says.
func scripted() entity.Definer {
	k := entity.NewKind[*v1.Order]("customer")
	entity.Index(k, "currency", func(s *v1.Order) string { return s.GetCurrency() })
	entity.Handle(k, func(c *entity.Context, s *v1.Order, set *v1.Told) (*v1.Told, error) {
		if s.Currency = set.GetText(); set.GetText() == "" {
			c.Delete()
		}
		return set, nil
	})
	entity.Handle(k, func(c *entity.Context, s *v1.Order, cmd *v1.Touch) (*v1.Touch, error) {
		if c.Caller().Job == "euro" && c.ID() == "c29" {
			return nil, c.NotYet(time.Second, "NOT_DELETED", "the test has not deleted this entity yet")
		}
		s.Notes = append(s.Notes, "by-"+c.Caller().Job)
		switch s.GetCurrency() {
		case "reject":
			return nil, c.Reject(entity.OutOfRange, "NO_WAY", "not this one")
		case "panic":
			panic("on purpose")
		case "timeout":
			return nil, c.ReplyLater(10 * time.Millisecond)
		case "pending":
			return nil, c.ReplyLater(time.Hour)
		}
		return cmd, nil
	}, entity.Private())
	return k
}

func TestJobOutcomesAndControls(t *testing.T) { virtual.Test(t, testJobOutcomesAndControls) }

func testJobOutcomesAndControls(t *testing.T) {
	c := start(t, scripted, "n1")
	c.create(30, &v1.Told{Text: "EUR"})
	set := func(id, currency string) {
		if err := c.submit(t.Context(), id, &v1.Told{Text: currency}); err != nil {
			t.Fatal(err)
		}
	}
	for _, what := range []string{"reject", "panic", "timeout", "pending"} {
		set("x-"+what, what)
	}
	const send = "entities send --kind customer --command writ.testing.v1.Touch "
	effects := func(job string) int { return strings.Count(c.writ(0, "export --kind customer --states"), "by-"+job) }

	c.expect(exitcode.Failed, send+"--name dry --dry-run", "32 executed, 0 skipped, 1 rejected, 1 failed")
	if n := effects("dry"); n != 0 {
		t.Errorf("the dry run changed %d entities", n)
	}
	c.expect(exitcode.Unknown, send+"--name odd --prefix x-", "0 executed, 0 skipped, 1 rejected, 1 failed, 2 unknown")
	for _, problem := range []string{"x-reject rejected NO_WAY", "x-panic failed HANDLER_PANIC", "x-timeout unknown REPLY_TIMEOUT", "x-pending unknown REPLY_PENDING"} {
		c.expect(0, "jobs show odd", problem)
	}
	c.awaitMetric(`writ_job_entities_total{outcome="unknown"} 2`)
	c.expect(exitcode.Failed, send+"--name odd", "another job has the name odd")
	c.expect(exitcode.Failed, send+"--name a/b", "a job's name")
	c.expect(exitcode.Failed, "jobs pause odd", "cannot be changed")
	c.expect(exitcode.Failed, "jobs show odd --tenant other", "has no job")

	// The job lists all 30 entities at once, and c29 makes it wait if it arrives before the deletion.
	c.writ(0, send+"--name euro --index currency --value EUR --rate 6 --detach")
	c.await("euro", func(job *nodev1.Job) bool { return job.GetCounts().GetExecuted() > 0 })
	set("c29", "")
	c.expect(0, "jobs show euro --follow", "29 executed, 1 skipped")
	c.expect(0, "entities count --kind customer --prefix c", "29")

	c.writ(0, send+"--name slow --prefix c --rate 1 --detach")
	c.await("slow", func(job *nodev1.Job) bool { return job.GetCounts().GetExecuted() > 0 })
	c.awaitMetric(`writ_jobs{state="running"} 1`)
	c.writ(0, "jobs pause slow")
	paused := c.await("slow", func(job *nodev1.Job) bool { return job.GetInProgress() == 0 })
	c.deploy(scripted)
	if n := effects("slow"); uint64(n) != paused.GetCounts().GetExecuted() || n == 29 {
		t.Errorf("%d effects of the paused job %v", n, paused)
	}
	c.writ(0, "jobs resume slow --rate 0")
	c.expect(0, "jobs show slow --follow", "29 executed")
	if n := effects("slow"); n != 29 {
		t.Errorf("%d effects on 29 entities", n)
	}

	c.writ(0, send+"--name stopped --prefix c --rate 1 --detach")
	c.writ(0, "jobs cancel stopped")
	c.expect(exitcode.Failed, "jobs show stopped --follow", "is cancelled")
	c.expect(0, "jobs list", "default stopped customer writ.testing.v1.Touch cancelled")
	c.writ(0, "jobs forget stopped")
	c.expect(exitcode.Failed, "jobs show stopped", "has no job")
}
