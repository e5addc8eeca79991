package main

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestFormsAreFoundThroughHelpers(t *testing.T) {
	dir := t.TempDir()
	const source = `package p
		var long = os.Getenv("WRIT_LONG") != ""
		func seeds() int { if long { return 200 }; return seeds() }
		func TestDirect() { _ = os.Getenv("WRIT_LONG") }
		func TestIndirect() { run(seeds) }
		func TestShort() { run(nil) }
		func BenchmarkLong() { seeds() }`
	if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := testsMentioning(dir, variable); err != nil || !slices.Equal(got, []string{"TestDirect", "TestIndirect"}) {
		t.Errorf("got %v, %v", got, err)
	}
}
