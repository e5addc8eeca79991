package sdk

import (
	"bufio"
	"encoding/json"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"writ/test/helpers/secured"
)

// install builds both packages, and unpacks them beside a copy of testdata in a new directory.
func install(t *testing.T) string {
	t.Helper()
	for _, tool := range []string{"python3", "node"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("SKIP: %s is not installed", tool)
		}
	}
	dir := t.TempDir()
	output, err := exec.CommandContext(t.Context(), "bash", "-euc", `
		../../scripts/package-sdk "$0" | tee "$0/built"
		! grep -q SKIP "$0/built" || exit 0
		cp testdata/* "$0"
		cd "$0"
		python3 -m zipfile -e writ_runtime-*.whl .
		ln -s "$(python3 -c 'import sys; print(sys.executable)')" python # a version manager's wrapper starts slowly
		mkdir -p node_modules/writ
		tar -xzf writ-*.tgz -C node_modules/writ --strip-components=1`, dir).CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	if strings.Contains(string(output), "SKIP") {
		t.Skip(string(output))
	}
	return dir
}

// A driver runs calls in one client library.
type driver struct {
	*testing.T
	name    string // also a prefix for ids, so that the drivers can share a cluster
	command []string
	nodes   []string
	// credentials are those of the nodes. A call that brings its own token does not use them.
	credentials *secured.Credentials
}

func drivers(dir string) []driver {
	python, script := filepath.Join(dir, "python"), filepath.Join(dir, "driver.py")
	return []driver{
		{name: "python", command: []string{python, script, "Client"}},
		{name: "asyncio", command: []string{python, script, "AsyncClient"}},
		{name: "typescript", command: []string{"node", filepath.Join(dir, "driver.mjs")}},
	}
}

type fields = map[string]any

type call struct {
	Op        string   `json:"op"`
	Nodes     []string `json:"nodes"`
	Token     string   `json:"token,omitempty"`
	Tenant    string   `json:"tenant,omitempty"`
	CA        string   `json:"ca,omitempty"`
	Timeout   float64  `json:"timeout,omitempty"` // seconds
	Kind      string   `json:"kind"`
	ID        string   `json:"id,omitempty"`
	Name      string   `json:"name,omitempty"`
	Fields    fields   `json:"fields,omitempty"`
	Key       string   `json:"key,omitempty"`
	IssuedAt  int64    `json:"issued_at,omitempty"` // Unix seconds
	IfVersion *int     `json:"if_version,omitempty"`
	Prefix    string   `json:"prefix,omitempty"`
	Index     string   `json:"index,omitempty"`
	Value     string   `json:"value,omitempty"`
	Cursor    string   `json:"cursor,omitempty"`
	Count     int      `json:"count,omitempty"`
}

type result struct {
	Error, Reason, Key, State, Executed, ID, Cursor string
	Replayed, Exists                                bool
	Attempts, Count                                 int
	Metadata                                        map[string]string
	Entities                                        []result
	Value                                           struct {
		Amount string `json:"amount_minor"`
		Text   string
	}
}

// stream starts a call and yields its results. Leaving the loop kills the driver.
func (d driver) stream(c call) iter.Seq[result] {
	if c.Nodes == nil {
		c.Nodes = d.nodes
	}
	if c.Token == "" {
		role := secured.Read
		if c.Op == "submit" || c.Op == "many" || c.Op == "cancel" {
			role = secured.Application
		}
		c.Token = d.credentials.Token(role)
		if strings.HasPrefix(c.Nodes[0], "https:") { // the tests' proxies have no TLS
			c.CA = d.credentials.CA()
		}
	}
	return func(yield func(result) bool) {
		argument, _ := json.Marshal(c)
		cmd := exec.CommandContext(d.Context(), d.command[0], append(slices.Clone(d.command[1:]), string(argument))...)
		cmd.Env, cmd.Stderr = append(os.Environ(), "NODE_EXTRA_CA_CERTS="+c.CA), d.Output()
		out, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			d.Error(err)
			return
		}
		for lines := bufio.NewScanner(out); lines.Scan(); {
			var r result
			if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
				d.Errorf("%v: %s", err, lines.Bytes())
			}
			if !yield(r) {
				_, _ = cmd.Process.Kill(), cmd.Wait()
				return
			}
		}
		if err := cmd.Wait(); err != nil {
			d.Errorf("%+v: %v", c, err)
		}
	}
}

// want makes a call, and requires its one result to have this error and reason. Both are empty for a success.
func (d driver) want(c call, class, reason string) result {
	d.Helper()
	results := slices.Collect(d.stream(c))
	if len(results) != 1 || results[0].Error != class || results[0].Reason != reason {
		d.Errorf("%+v\ngot  %+v\nwant error %q with reason %q", c, results, class, reason)
		return result{}
	}
	return results[0]
}

func (d driver) ok(c call) result {
	d.Helper()
	return d.want(c, "", "")
}

func (d driver) equal(what string, got, want any) {
	d.Helper()
	if got != want {
		d.Errorf("%s: got %v, want %v", what, got, want)
	}
}

func deposit(id, key string, amount int64) call {
	return call{Op: "submit", Kind: "account", ID: id, Name: "Deposit", Key: key, Fields: fields{"amount_minor": amount, "currency": "EUR"}}
}

func (d driver) balance(id string) string {
	d.Helper()
	return d.ok(call{Op: "read", Kind: "account", ID: id}).Value.Amount
}
