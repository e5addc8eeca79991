// Package processtest ties child processes and ports to the lifetime of a test.
package processtest

import (
	"cmp"
	"os"
	"path/filepath"
	"testing"

	"writ/internal/tools/process"
)

// Start runs a command until the test ends. If the test fails, it logs the end of the command's output.
func Start(tb testing.TB, c process.Command) *process.Process {
	tb.Helper()
	c.Log = filepath.Join(tb.TempDir(), "log")
	p, err := process.Start(c)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		p.Kill()
		if tb.Failed() {
			tb.Logf("the output of %q ends with:\n%s", c.Args, process.Tail(c.Log, 50))
		}
	})
	return p
}

// Run runs a command, which must succeed, and returns its standard output.
func Run(tb testing.TB, c process.Command) string {
	tb.Helper()
	out, err := process.Run(tb.Context(), c)
	if err != nil {
		tb.Fatal(err)
	}
	return out
}

// Binary returns the binary that WRIT_NODE names, or else builds one.
func Binary(tb testing.TB) string {
	tb.Helper()
	path, err := filepath.Abs(cmp.Or(os.Getenv("WRIT_NODE"), filepath.Join(tb.TempDir(), "writ")))
	if err != nil {
		tb.Fatal(err)
	}
	if os.Getenv("WRIT_NODE") == "" {
		Run(tb, process.Command{Args: []string{"go", "build", "-o", path, "writ/cmd/node"}})
	}
	return path
}

// Ports returns a set of ports that is released when the test ends.
func Ports(tb testing.TB) *process.Ports {
	tb.Helper()
	ports := &process.Ports{}
	tb.Cleanup(func() {
		if err := ports.Release(); err != nil {
			tb.Error(err)
		}
	})
	return ports
}
