//go:build faults

package connectors_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"writ/actors/client"
	"writ/test/chaos"
	"writ/test/helpers/secured"
)

// cluster is three processes of the program.
type cluster struct {
	*chaos.Process
	tb      testing.TB
	cli     chaos.CLI
	client  *client.Client
	addrs   string
	secrets string // the directory

	credentials *secured.Credentials
}

func newCluster(tb testing.TB, tag string) *cluster {
	tb.Helper()
	binary, err := chaos.Build("cmd/node", tag)
	must(tb, err)
	credentials, dir := secured.New(tb, secured.Options{}), tb.TempDir()
	credentials.CheckLogs(tb, dir)
	c := &cluster{tb: tb, cli: chaos.CLI{Binary: binary, Credentials: credentials}, secrets: tb.TempDir(), credentials: credentials}
	c.Process = chaos.Prepare(tb, chaos.ProcessConfig{Binary: binary, Dir: dir, Args: []string{"--secrets", c.secrets}, Credentials: credentials})
	must(tb, chaos.Up(within(tb), c, c.Nodes()...))
	addrs := chaos.Endpoints(c, c.Nodes()...)
	c.addrs = strings.Join(addrs, ",")
	config := credentials.Client(addrs...)
	config.CallTimeout = timeout
	c.client, err = client.New(config)
	must(tb, err)
	tb.Cleanup(func() { _ = c.client.Close() })
	return c
}

// until asks until nothing is missing any more.
func (c *cluster) until(ctx context.Context, missing func() string) {
	c.tb.Helper()
	for what := missing(); what != ""; what = missing() {
		select {
		case <-ctx.Done():
			c.tb.Fatal(what)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// writ runs a subcommand that must succeed.
func (c *cluster) writ(args ...string) []byte {
	c.tb.Helper()
	result, err := c.cli.Run(within(c.tb), append(args, "--addr", c.addrs)...)
	if err != nil || result.Code != 0 {
		c.tb.Fatalf("writ %v: %v: %s%s", args, err, result.Stdout, result.Stderr)
	}
	return result.Stdout
}

// subscribe defines sinks for the postings of all accounts, and waits until each node can use them.
func (c *cluster) subscribe(sinks map[string]receiver) {
	c.tb.Helper()
	var definitions []string
	for name, r := range sinks {
		must(c.tb, os.WriteFile(filepath.Join(c.secrets, r.connector), []byte(r.at(r.secret)+"\n"), 0o600))
		definitions = append(definitions, fmt.Sprintf(`%q: {%q: %s, "subscribe": {"account": ["writ.account.v1.Posted"]}}`, name, r.connector, r.at(r.settings)))
	}
	file := filepath.Join(c.tb.TempDir(), "sinks.json")
	text := c.credentials.Sinks(c.tb, "{"+strings.Join(definitions, ",")+"}")
	must(c.tb, os.WriteFile(file, []byte(text), 0o600))
	c.writ("sinks", "set", "-f", file, "--yes")
	for name := range sinks {
		c.writ("sinks", "check", name)
	}
}

// drain waits until no event waits, and wants the audit to pass.
func (c *cluster) drain() {
	c.tb.Helper()
	for before := ^uint64(0); ; {
		report, err := c.cli.Audit(within(c.tb), c.addrs) // waits for a minute itself
		must(c.tb, err)
		if report.OutboxPending == 0 || report.OutboxPending >= before {
			must(c.tb, report.Verdict())
			return
		}
		before = report.OutboxPending
		c.tb.Logf("%d events wait", before)
	}
}
