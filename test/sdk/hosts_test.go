package sdk

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"writ/actors/entity"
	"writ/base/testutil"
	"writ/cmd/node/node"
	"writ/cmd/node/testruntime"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/conformance"
	"writ/test/helpers/secured"
	"writ/test/releases"
)

// TestMain lets this binary stand in for "writ test-runtime --seed N".
func TestMain(m *testing.M) {
	if len(os.Args) == 4 && os.Args[1] == "test-runtime" {
		var seed uint32
		_, _ = fmt.Sscan(os.Args[3], &seed)
		fmt.Fprintln(os.Stderr, testruntime.Main(os.Stdin, os.Stdout, seed))
		os.Exit(1)
	}
	m.Run()
}

// webServers runs clients and workers inside gunicorn with pre-fork workers, and inside uvicorn. They know only
// the address of haproxy. The last release's library runs a client too.
func webServers(t *testing.T, dir string) {
	t.Helper()
	const python = "python3"
	if _, err := exec.LookPath("haproxy"); err != nil || exec.CommandContext(t.Context(), python, "-c", "import gunicorn, uvicorn").Run() != nil {
		t.Skip("SKIP: needs haproxy, gunicorn and uvicorn")
	}
	credentials := secured.New(t, secured.Options{Kinds: []string{"box", "processor", "vendor", "hooks"}})
	cluster := credentials.Start(t, 2, func() []entity.Definer { return nil }, func(c *node.Config) { c.Web.API = "on" })
	old, current := t.TempDir(), t.TempDir()
	processtest.Run(t, process.Command{Args: []string{"bash", "-euc", `
		git -C ../.. archive "$1:sdk/python" writ | tar -x -C "$0"
		git show "$1:test/sdk/testdata/conformance.py" >"$0/conformance.py"
		cp testdata/conformance.py "$2"
		tee "$0/web.py" <testdata/web.py >"$2/web.py"
		ln -s "$3/writ" "$2"`, old, releases.Last().Commit, current, dir}})
	deploy(t, credentials.Admin(secured.Deploy, cluster.Addresses("n1").GRPC), conformance.Command(python, filepath.Join(current, "conformance.py")).Manifest(t))
	config := fmt.Sprintf("listen writ\n mode tcp\n timeout connect 5s\n timeout client 1m\n timeout server 1m\n bind fd@3\n server n1 %s\n server n2 %s\n",
		cluster.Addresses("n1").HTTP, cluster.Addresses("n2").HTTP)
	if err := os.WriteFile(filepath.Join(dir, "haproxy.cfg"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	balancer := startServer(t, dir, nil, "haproxy", "-db", "-f", "haproxy.cfg")
	env := append(credentials.Env(secured.Work), "WRIT_URL="+credentials.URL(balancer), "CLIENT_TOKEN="+credentials.Token(secured.Application))
	oldClient := "http://" + startServer(t, old, env, python, "-m", "uvicorn", "--fd", "3", "--lifespan", "off", "--log-level", "warning", "web:asgi")
	for name, args := range map[string][]string{
		"gunicorn": {"--preload", "--workers", "3", "--bind", "fd://3", "--config", "python:web", "web:wsgi"},
		"uvicorn":  {"--fd", "3", "--lifespan", "on", "--log-level", "warning", "web:asgi"},
	} {
		url := "http://" + startServer(t, current, env, append([]string{python, "-m", name}, args...)...)
		testutil.WaitFor(t, func(ctx context.Context) (string, error) { return "", expectBody(ctx, url+"/ready", "True") })
		var calls sync.WaitGroup
		for caller := range 8 {
			calls.Go(func() {
				for n := 100 + 10*caller; n < 110+10*caller; n++ {
					if err := expectBody(t.Context(), fmt.Sprintf("%s/%s-%d", []string{url, url, oldClient}[n%3], name, n), fmt.Sprint(n)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		calls.Wait()
	}
}

// startServer runs a program that gets a listening socket as descriptor 3, and returns its address.
func startServer(t *testing.T, dir string, env []string, args ...string) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = listener.Close() }()
	socket, err := listener.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = socket.Close() }()
	processtest.Start(t, process.Command{Args: args, Dir: dir, Env: env, Files: []*os.File{socket}})
	return listener.Addr().String()
}

func expectBody(ctx context.Context, url, want string) error {
	body, err := process.Get(ctx, http.DefaultClient, url)
	if body != want {
		return errors.Join(fmt.Errorf("%s: got %q, want %q", url, body, want), err)
	}
	return nil
}
