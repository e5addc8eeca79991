package testutil

import (
	"flag"
	"fmt"
	"os"
	"testing"
)

// This file keeps the long suites of tests out of a plain "go test ./...", and spreads long tests over the nights.

// SuitesVariable turns the long suites on. The Makefile sets it.
const SuitesVariable = "WRIT_SUITES"

// SuitesWanted reports whether the long suites should run: because of [SuitesVariable], or because tests were chosen by name.
// Otherwise it names the command that runs the suite.
func SuitesWanted(command string) bool {
	if !flag.Parsed() {
		flag.Parse()
	}
	for _, name := range []string{"test.run", "test.list", "test.bench"} {
		if flag.Lookup(name).Value.String() != "" {
			return true
		}
	}
	if os.Getenv(SuitesVariable) != "" {
		return true
	}
	// Without -v, "go test ./..." hides the output of the packages that pass.
	out := os.Stdout
	if terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0); err == nil {
		defer func() { _ = terminal.Close() }()
		out = terminal
	}
	_, _ = fmt.Fprintf(out, "left out a long suite: run it with %q, or set %s=1; test/README.md lists all suites\n", command, SuitesVariable)
	return false
}

// RunSuite runs a package's tests if they are [SuitesWanted].
func RunSuite(m *testing.M, command string) int {
	if !SuitesWanted(command) {
		_ = flag.Set("test.run", "^$") // so that Go reports "no tests to run"
	}
	return m.Run()
}
