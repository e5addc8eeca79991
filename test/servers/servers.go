// Package servers starts real servers on loopback, each for one test, and ends them with it.
// A test is skipped by name if the server's program is not installed.
package servers

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"writ/internal/tools/process"
)

// T is the part of [testing.TB] that is needed here. An example can provide it, too.
type T interface {
	Helper()
	Cleanup(func())
	Fatalf(format string, args ...any)
	Skipf(format string, args ...any)
}

// User and Password are the login of every server that asks for one.
const (
	User     = "writ"
	Password = "not-a-real-password"
)

// startMax is reached only by a server that hangs.
const startMax = 3 * time.Minute

func must(t T, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("%v", err)
	}
}

// program finds a program in one of the directories, which are patterns, or else in PATH.
func program(t T, name, install string, directories ...string) string {
	t.Helper()
	for _, directory := range directories {
		if found, _ := filepath.Glob(filepath.Join(directory, name)); len(found) > 0 {
			return found[len(found)-1]
		}
	}
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("%s is not installed: %s", name, install)
	}
	return path
}

// directory is not inside the test's own, which a server of another user could not enter.
func directory(t T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "writ-server-")
	must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// Listen listens on a free port until the test ends.
func Listen(t T) net.Listener {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// freePort reserves a port until the test ends.
func freePort(t T) string {
	t.Helper()
	var ports process.Ports
	t.Cleanup(func() { _ = ports.Release() })
	taken, err := ports.Take(1)
	must(t, err)
	return strconv.Itoa(taken[0])
}

// launch runs a server until the test ends.
func launch(t T, signal syscall.Signal, c process.Command) *process.Process {
	t.Helper()
	p, err := process.Start(c)
	must(t, err)
	t.Cleanup(func() { p.Stop(signal, startMax) })
	return p
}

// start runs a server until the test ends, and waits until it prints ready. It returns a function that ends it earlier.
func start(t T, ready string, signal syscall.Signal, c process.Command) (stop func()) {
	t.Helper()
	c.Log = filepath.Join(directory(t), "log")
	p := launch(t, signal, c)
	ctx, cancel := context.WithTimeout(context.Background(), startMax)
	defer cancel()
	must(t, p.Await(ctx, 10*time.Millisecond, func(context.Context) error {
		if said := process.Output(c.Log, 1000); !strings.Contains(said, ready) {
			return fmt.Errorf("the server did not start:\n%s", said)
		}
		return nil
	}))
	return func() { p.Stop(signal, startMax) }
}

// serve starts a server whose last argument is a free port, and returns its address.
func serve(t T, ready string, args ...string) string {
	t.Helper()
	port := freePort(t)
	start(t, ready, syscall.SIGKILL, process.Command{Args: append(args, port)})
	return "127.0.0.1:" + port
}
