package main

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func tree(t *testing.T, sources map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	write := func(name, text string) {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("go.mod", "module writ\ngo 1.27\n")
	for pkg, source := range sources {
		if source != "" {
			write(pkg+"/p.go", "package "+filepath.Base(pkg)+"\n"+source)
		}
	}
	return dir
}

func TestCompare(t *testing.T) {
	t.Parallel()
	release := tree(t, map[string]string{
		"node":    `import "writ/gateway"; type Config struct{ L gateway.Limits }; type Host interface{ A() }`,
		"gateway": `type Limits struct{ N int }; func (Limits) Validate() {}; func Private() {}`,
	})
	promises := []promise{{pattern: "writ/node"}, {pattern: "writ/gateway", only: []string{"Limits"}, movedTo: "writ/internal/gateway"}}
	const config = `import "writ/internal/gateway"; type Config struct{ L gateway.Limits; Added int }; `
	moved := map[string]string{
		"node":             config + `type Host interface{ A() }`,
		"internal/gateway": `type Limits struct{ N, Added int }; func (Limits) Validate() {}`,
	}
	for name, tt := range map[string]struct{ pkg, source, want string }{
		"moved and extended":     {},
		"package removed":        {"node", "", "writ/node: package removed"},
		"interface method added": {"node", config + `type Host interface{ A(); B() }`, "Host.B: added"},
		"moved field removed":    {"internal/gateway", `type Limits struct{}; func (Limits) Validate() {}`, "Limits.N: removed"},
		"moved method removed":   {"internal/gateway", `type Limits struct{ N int }`, "Limits.Validate: removed"},
		"no longer comparable":   {"internal/gateway", `type Limits struct{ N int; S []int }; func (Limits) Validate() {}`, "Limits: old is comparable"},
	} {
		sources := maps.Clone(moved)
		sources[tt.pkg] = tt.source
		breaks, err := compare(release, tree(t, sources), promises)
		if got := strings.Join(breaks, "\n"); err != nil || !strings.Contains(got, tt.want) || (got == "") != (tt.want == "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, tt.want)
		}
	}
}

func TestPromisesListThePublicPackages(t *testing.T) {
	t.Parallel()
	promises, err := os.ReadFile("../../docs/reference/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range public() {
		// Users reach the types of an internal package only through aliases.
		if !strings.Contains(p.pattern, "/internal/") && !strings.Contains(string(promises), "`"+p.pattern+"`") {
			t.Errorf("docs/reference/compatibility.md does not name %s", p.pattern)
		}
	}
}
