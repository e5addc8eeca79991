package sdk

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/conformance"
	"writ/test/helpers/certs"
)

// TestRuntimes runs each library together with the packages that apps use.
func TestRuntimes(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	packages, dir := tool(t, "npm-tests/node_modules"), install(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	processtest.Run(t, process.Command{Args: []string{"bash", "-euc", `
		cp packages/* ../../sdk/testdata/writes.json ../../examples/sagas/python/{order,vendor}.py "$0"
		ln -s "$1"/* "$0/node_modules"`, dir, packages}})
	const python, javaScript = "pydantic models versions writes partial sagas", "schemas models versions writes"
	for _, r := range []struct{ program, extension, tests string }{
		{"python/bin/python", ".py", python},
		{"node", ".mjs", javaScript},
	} {
		t.Run(strings.TrimSuffix(r.program, "/bin/python"), func(t *testing.T) {
			t.Parallel()
			program := tool(t, r.program)
			t.Run("unit", func(t *testing.T) {
				t.Parallel() // the watchdog's tests wait most of the time
				unitTests(t, program, r.extension, dir)
			})
			for name := range strings.FieldsSeq(r.tests) {
				t.Run(name, func(t *testing.T) {
					processtest.Run(t, process.Command{Args: []string{program, name + "_test" + r.extension}, Dir: dir, Env: []string{"WRIT_BINARY=" + self}})
				})
			}
			script := filepath.Join(dir, "embedded"+r.extension)
			t.Run("embedded", func(t *testing.T) { rotateAuthority(t, program, script, tls.NoClientCert) })
			t.Run("mutual", func(t *testing.T) { rotateAuthority(t, program, script, tls.RequireAndVerifyClientCert) })
		})
	}
}

// TestRecipes runs the tests of examples/recipes, which take a billing system through its whole flow.
func TestRecipes(t *testing.T) {
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Python and Node.js")
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	for language, run := range map[string][2]string{
		"python": {"python/bin/python", `PYTHONPATH=sdk/python "$0" -B -m unittest discover examples/recipes/python`},
		"typescript": {"tsc", `
			cp -R examples/recipes/typescript/. "$1"
			cp -R sdk/typescript/src "$1/src/writ"
			"$0" -p "$1"
			node "$1/dist/billing.test.js"`},
	} {
		t.Run(language, func(t *testing.T) {
			args := []string{"bash", "-euc", run[1], tool(t, run[0]), t.TempDir()}
			processtest.Run(t, process.Command{Args: args, Dir: "../..", Env: []string{"WRIT_BINARY=" + self}})
		})
	}
}

// tool returns the path of something in bin/ or on the PATH, or skips the test.
func tool(t *testing.T, name string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../bin", name))
	if _, missing := os.Stat(path); missing != nil {
		path, err = exec.LookPath(name)
	}
	if err != nil {
		t.Skipf(`SKIP: %s is not installed; run "scripts/install-tool python nodejs npm-tests"`, name)
	}
	return path
}

// rotateAuthority runs a program that is a worker and a client. Both must connect again after their certificate
// files have changed, and while those are half replaced, damaged or missing.
func rotateAuthority(t *testing.T, program, script string, auth tls.ClientAuthType) {
	t.Helper()
	cluster := nodetest.Start(t, 1, func() []entity.Definer { return nil }, func(c *node.Config) { c.Web.API = "on" })
	admin := adminclient.Config{Addresses: []string{cluster.Addresses("n1").GRPC}}
	deploy(t, admin, conformance.Command(program, script).Manifest(t))
	cluster.DefineSinks(`{"vendor": {}}`)
	proxy, dir := startTLSProxy(t, cluster.Addresses("n1").HTTP), t.TempDir()
	write := func(name, content string) {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	rotate := func(authority certs.Pair) {
		own := authority.Issue("app", time.Hour)
		write("ca", authority.Cert)
		write("cert", own.Cert)
		write("key", own.Key)
	}
	first, second := certs.NewAuthority(), certs.NewAuthority()
	rotate(first)

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, script)
	cmd.Env, cmd.Stderr = append(os.Environ(), "WRIT_URL="+proxy.url, "WRIT_CA="+filepath.Join(dir, "ca")), t.Output()
	if auth != tls.NoClientCert {
		cmd.Env = append(cmd.Env, "OWN_CERT="+filepath.Join(dir, "cert"), "OWN_KEY="+filepath.Join(dir, "key"))
	}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	order := func(name string, authority certs.Pair) {
		proxy.restart(authority, auth)
		_, _ = fmt.Fprintln(in, name)
		if _, err := fmt.Fscanln(out, new(string)); err != nil {
			t.Fatalf("with the %s file: %v, %v", name, err, cmd.Wait())
		}
	}
	order("first", first)
	write("cert", second.Issue("app", time.Hour).Cert)
	order("mismatched", first)
	rotate(second)
	order("second", second)
	write("ca", second.Cert[:100])
	order("damaged", second)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	order("missing", second)
	if err := errors.Join(in.Close(), cmd.Wait()); err != nil {
		t.Error(err)
	}
}

// tlsProxy puts TLS in front of a node.
type tlsProxy struct {
	url string

	mu     sync.Mutex
	config *tls.Config
	open   []net.Conn
}

func startTLSProxy(t *testing.T, target string) *tlsProxy {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	p := &tlsProxy{url: "https://" + listener.Addr().String(), config: &tls.Config{}}
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			p.mu.Lock()
			p.open = append(p.open, conn)
			go forward(tls.Server(conn, p.config), target)
			p.mu.Unlock()
		}
	}()
	return p
}

// restart breaks all connections, and from then on uses only the given authority.
func (p *tlsProxy) restart(authority certs.Pair, auth tls.ClientAuthType) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.config = &tls.Config{
		Certificates: []tls.Certificate{authority.Issue("writ-node", time.Hour).TLS},
		ClientAuth:   auth,
		ClientCAs:    certs.Trusting(authority).RootCAs,
	}
	for _, conn := range p.open {
		_ = conn.Close()
	}
}

func forward(front net.Conn, target string) {
	defer func() { _ = front.Close() }()
	back, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(back, front)
		_ = back.Close()
	}()
	_, _ = io.Copy(front, back)
}
