// Package suite keeps the long suites of tests out of a plain "go test ./...", and spreads long tests over the nights.
package suite

import (
	"flag"
	"fmt"
	"os"
	"testing"
)

// Variable turns the long suites on. The Makefile sets it.
const Variable = "WRIT_SUITES"

// Wanted reports whether the long suites should run: because of [Variable], or because tests were chosen by name.
// Otherwise it says how to run the suite of a target of make.
func Wanted(target string) bool {
	if !flag.Parsed() {
		flag.Parse()
	}
	for _, name := range []string{"test.run", "test.list", "test.bench"} {
		if flag.Lookup(name).Value.String() != "" {
			return true
		}
	}
	if os.Getenv(Variable) != "" {
		return true
	}
	// Without -v, "go test ./..." hides the output of the packages that pass.
	out := os.Stdout
	if terminal, err := os.OpenFile("/dev/tty", os.O_WRONLY, 0); err == nil {
		defer func() { _ = terminal.Close() }()
		out = terminal
	}
	_, _ = fmt.Fprintf(out, "left out a long suite: run it with \"make %s\", or set %s=1; test/README.md lists all suites\n", target, Variable)
	return false
}

// Main runs a package's tests if they are [Wanted].
func Main(m *testing.M, target string) int {
	if !Wanted(target) {
		_ = flag.Set("test.run", "^$") // so that Go reports "no tests to run"
	}
	return m.Run()
}
