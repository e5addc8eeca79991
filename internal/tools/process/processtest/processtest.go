// Package processtest ties child processes and ports to the lifetime of a test.
package processtest

import (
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
