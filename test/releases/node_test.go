package releases

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/test/chaos"
	"writ/test/releases/sample"
)

// TestMain lets the test binary be the current version's node. Go therefore runs the test again after any
// change to the product, which it would not do for a separate binary.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		cli.Main(sample.Kinds()...)
		return
	}
	m.Run()
}

// testNode is a cluster of one process, with the receiver of its sink.
type testNode struct {
	t       *testing.T
	dir     string // holds the files of a fixture
	release string // the binary of a release, or empty for the current version
	process *chaos.Process
	calls   sync.Map // the ids of the calls that the receiver got
}

func newNode(t *testing.T, release string) *testNode {
	t.Helper()
	n := &testNode{t: t, dir: t.TempDir(), release: release}
	binary, err := os.Executable()
	must(t, err)
	if release != "" {
		binary = release
	}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		n.calls.Store(r.Header.Get("Webhook-Id"), true)
	}))
	t.Cleanup(receiver.Close)
	secrets := t.TempDir()
	must(t, os.WriteFile(filepath.Join(secrets, "url"), []byte(receiver.URL), 0o600))
	must(t, os.WriteFile(filepath.Join(secrets, "signing"), bytes.Repeat([]byte("test"), 10), 0o600))

	n.process = chaos.Prepare(t, chaos.ProcessConfig{
		Binary: binary, Dir: n.dir, Nodes: []string{"n1"}, Cluster: "sample", Args: []string{"--shards", "2", "--window", "87600h"},
	})
	n.process.SetEnv("n1", "WRIT_SECRETS="+secrets)
	return n
}

func (n *testNode) path(name string) string { return filepath.Join(n.dir, name) }

func (n *testNode) start() {
	n.t.Helper()
	must(n.t, n.process.Start("n1"))
	n.await(func() error {
		if !n.process.Running("n1") || strings.Contains(n.process.Since("n1"), "quarantine") {
			n.t.Fatal("the node has refused its data")
		}
		_, err := n.run("health", "--http", n.process.Addrs("n1").HTTP)
		return err
	})
}

// restart stops the node cleanly, which flushes its shard files, and starts it again.
func (n *testNode) restart() {
	n.t.Helper()
	_, _, err := n.process.Stop(n.t.Context(), "n1")
	must(n.t, err)
	n.start()
}

// run runs a subcommand of the node's version, and returns its standard output.
func (n *testNode) run(args ...string) (stdout []byte, err error) {
	var res chaos.Result
	if n.release != "" {
		res, err = chaos.CLI{Binary: n.release}.Run(n.t.Context(), args...)
	} else {
		var out, errs bytes.Buffer
		res.Code = cli.Run(n.t.Context(), args, &out, &errs, sample.Kinds()...)
		res.Stdout, res.Stderr = out.Bytes(), errs.Bytes()
	}
	if res.Code != 0 {
		err = fmt.Errorf("writ %s: exit status %d: %s%s", strings.Join(args, " "), res.Code, res.Stdout, res.Stderr)
	}
	return res.Stdout, err
}

// args splits a command line, and appends further arguments and the node's address.
func (n *testNode) args(line string, more ...string) []string {
	return append(append(strings.Fields(line), more...), "--addr", n.process.Addrs("n1").GRPC)
}

// writ runs a subcommand against the node. It must succeed.
func (n *testNode) writ(line string, more ...string) []byte {
	n.t.Helper()
	out, err := n.run(n.args(line, more...)...)
	must(n.t, err)
	return out
}

// ask returns the JSON values that a subcommand prints.
func (n *testNode) ask(line string) (values []any) {
	n.t.Helper()
	for d := json.NewDecoder(bytes.NewReader(n.writ(line, "--json"))); d.More(); {
		var v any
		must(n.t, d.Decode(&v))
		values = append(values, v)
	}
	return values
}

func (n *testNode) await(check func() error) {
	n.t.Helper()
	testutil.WaitFor(n.t, func(context.Context) (struct{}, error) { return struct{}{}, check() })
}

// awaitLines waits until a subcommand lists the given number of items.
func (n *testNode) awaitLines(line string, want int) {
	n.t.Helper()
	n.await(func() error {
		if got := n.ask(line); len(got) != want {
			return fmt.Errorf("writ %s lists %d items, want %d: %v", line, len(got), want, got)
		}
		return nil
	})
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
