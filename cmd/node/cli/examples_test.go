package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/actors/account"
	"writ/actors/entity"
	"writ/cmd/node/internal/testnode"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/combined/v1"
)

// exampleCluster starts with the example kinds, which its nodes omit after a restart.
type exampleCluster struct {
	*nodetest.Cluster
	t      *testing.T
	config node.Config // of the latest start
}

func newExampleCluster(t *testing.T, size int) *exampleCluster {
	t.Helper()
	c, flag := &exampleCluster{t: t}, examplesFlag{}
	secureIfSeveral(t, size)
	c.Cluster = startCluster(t, size, func() []entity.Definer { return flag.hosted(account.Kinds()) }, func(cfg *node.Config) { c.config = *cfg })
	flag.NoExamples = true
	return c
}

func (c *exampleCluster) omitExamples(nodes ...string) {
	for _, name := range nodes {
		c.Kill(name)
		c.Restart(name)
	}
}

func (c *exampleCluster) writ(args ...string) result {
	return call(c.t, append(args, "--addr", c.Addresses("n1").GRPC)...)
}

func (c *exampleCluster) deploy(kind string, flags ...string) result {
	return c.writ(append([]string{"deploy", "--file", manifestFile(c.t, bankManifest(kind, "int64 cents = 1;"))}, flags...)...)
}

// expectRefused checks that no flag helps a deploy, and that none is offered.
func (c *exampleCluster) expectRefused(kind, advice string) {
	c.t.Helper()
	for _, flags := range [][]string{nil, {"--force", "--skip-count"}} {
		res := c.deploy(kind, flags...)
		expectOutput(c.t, res, 1, advice)
		if strings.Contains(res.err, "--force") {
			c.t.Errorf("the refusal offers --force: %v", res)
		}
	}
}

// expectNotServing restarts the latest node with the examples, as "writ dev" would, and then without them.
func (c *exampleCluster) expectNotServing() {
	c.t.Helper()
	c.Kill(c.config.ID)
	c.config.Kinds = account.Kinds()
	credentialsOf(c.t).Configure(&c.config)
	n := testnode.Start(c.t, c.config)
	eventually(c.t, func() bool { return strings.Contains(n.Readiness().Reasons["kinds"], "--no-examples") })
	expectOutput(c.t, call(c.t, "cluster", "accept", c.config.ID, "--yes", "--addr", n.Addresses().GRPC), 1, "--no-examples")
	noError(c.t, stopAll([]*node.Node{n}))
	c.Restart(c.config.ID)
}

func TestAppTakesTheNameOfAnExample(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newExampleCluster(t, 3)
		c.expectRefused("account", "restart every node with --no-examples")
		c.omitExamples("n1", "n2")
		c.expectRefused("account", "restart every node with --no-examples")
		c.omitExamples("n3")
		expectOutput(t, c.deploy("account"), 0, "0 breaking changes, 0 warnings")
		expectOutput(t, c.writ("check"), 1, "--no-examples")
		expectOutput(t, c.writ("check", "--no-examples"), 0, "0 breaking changes")
		c.expectNotServing()
	})
}

func TestWaitingDeployKeepsTheExamplesOut(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newExampleCluster(t, 1)
		c.omitExamples("n1")
		expectOutput(t, c.deploy("piggy"), 0, "is at version")
		expectOutput(t, c.deploy("statement"), 0, "switches to version")
		c.expectNotServing()
	})
}

func TestExampleEntitiesNeverPassToAnApp(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		c := newExampleCluster(t, 1)
		c.writ("submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "Deposit", "--data", `{"amount_minor": 5, "currency": "EUR"}`).says(t, 0)
		c.Quiesce()
		c.expectRefused("account", "start a new cluster")
		c.omitExamples("n1")
		c.expectRefused("account", "start a new cluster")
		c.expectRefused("statement", "start a new cluster")
	})
}

// The second start finds the app in the data directory.
func TestDevOmitsTheExamplesForTheirNames(t *testing.T) {
	t.Parallel()
	for kind, omitted := range map[string]bool{"account": true, "statement": true, "piggy": false} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			for range 2 {
				first, stop := startDev(t, dir, "cat", manifestFile(t, bankManifest(kind, "")))
				call(t, "read", "--kind", kind, "--id", "a", "--addr", first.GRPC).says(t, 0)
				res := call(t, "submit", "--kind", "account", "--id", "a", "--key", "k", "--command", "writ.account.v1.Deposit",
					"--data", `{"amount_minor": 5, "currency": "EUR"}`, "--timeout", "10s", "--addr", first.GRPC)
				if (res.status != 0) != omitted {
					t.Errorf("the example's command: %v", res)
				}
				if log := stop(); strings.Contains(log, "restarting with --no-examples") != omitted || strings.Contains(log, "does not serve") {
					t.Error(log)
				}
			}
		})
	}
}

func TestCompiledKindHasNoSinkFunction(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const reason = "kind visits is compiled into the nodes"
		o := operate(t, 1, func() []entity.Definer {
			k := visitsKind.Kind()
			entity.Handle(k, func(_ *entity.Context, s *v1.Session, _ *v1.Open) (*v1.Session, error) { return s, nil })
			entity.NewSink[*v1.Open, *v1.Session](visitsKind, "bank", `{"worker": {"key_window": "1h"}}`).WithoutAnswer(k)
			return []entity.Definer{k}
		})
		check := func() result { return call(t, "sinks", "check", "--addr", o.Addresses("n1").GRPC) }
		expectOutput(t, check(), 1, reason)
		file := filepath.Join(t.TempDir(), "sinks.json")
		noError(t, os.WriteFile(file, []byte(`{"bank": {}}`), 0o600))
		call(t, "sinks", "set", "-f", file, "--yes", "--addr", o.Addresses("n1").GRPC)
		expectOutput(t, o.writ("sinks", "show", "bank"), 0, "key_window")
		expectOutput(t, check(), 1, reason)
	})
}
