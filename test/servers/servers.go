// Package servers starts real servers on loopback, each for one test, and ends them with it.
// A test is skipped by name if the server's program is not installed.
package servers

import (
	"bufio"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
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

// start runs a server on a free port, waits until it prints ready, and gives its address.
func start(t T, ready string, stop syscall.Signal, command func(port string) *exec.Cmd) string {
	t.Helper()
	addr, _ := startKillable(t, ready, stop, command)
	return addr
}

// startKillable is like start, and also returns a function that ends the server and waits for that.
func startKillable(t T, ready string, stop syscall.Signal, command func(port string) *exec.Cmd) (addr string, kill func()) {
	t.Helper()
	var said strings.Builder
	for range 3 { // another process may take the port first
		free := Listen(t)
		addr := free.Addr().String()
		must(t, free.Close())
		_, port, _ := net.SplitHostPort(addr)
		if kill := launch(t, ready, stop, command(port), &said); kill != nil {
			return addr, kill
		}
	}
	t.Fatalf("the server did not start:\n%s", &said)
	return "", nil
}

// launch runs a server until it prints ready. It returns nil if the server exits first.
func launch(t T, ready string, stop syscall.Signal, cmd *exec.Cmd, said *strings.Builder) (kill func()) {
	t.Helper()
	endWithParent(cmd, stop)
	output, err := cmd.StdoutPipe()
	must(t, err)
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Start())
	end := func() { _ = cmd.Process.Signal(stop) }
	kill = sync.OnceFunc(func() { end(); _ = cmd.Wait() })
	t.Cleanup(kill)
	hung := time.AfterFunc(startMax, end)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), ready) {
			hung.Stop()
			go func() { _, _ = io.Copy(io.Discard, output) }()
			return kill
		}
		said.WriteString(lines.Text() + "\n")
	}
	return nil
}
