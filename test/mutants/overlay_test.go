package mutants

import (
	"go/parser"
	"go/token"
	"strings"
	"testing"
)

// overlay loads the project's mutants and applies them.
func overlay(t *testing.T) ([]Mutant, string) {
	t.Helper()
	all, err := Load("testdata")
	if err != nil || len(all) == 0 {
		t.Fatalf("%d mutants: %v", len(all), err)
	}
	file, err := Overlay(all, "../..", t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	return all, file
}

func TestEveryMutantApplies(t *testing.T) { overlay(t) }

const (
	sampleHeader = "test: p TestP\nfailure: stale\n@@ p.go\n"
	sampleSource = "package p\n\nfunc f(a, b int) int {\n\tif a > b { // why\n\t\t// more\n\t\treturn a\n\t}\n\tif a < 0 {\n\t\treturn a\n\t}\n\treturn b\n}\n"
)

func TestHunks(t *testing.T) {
	for name, c := range map[string]struct{ hunk, want, err string }{
		"comments are ignored": {hunk: "- if a > b {\n+ if a > b && !MUTANT {\n  return a", want: `if a > b && !(mutantos.Getenv("WRIT_MUTANT") == "m") {`},
		"import":               {hunk: "import \"cmp\"\n+ if MUTANT { return cmp.Or(a, b) }\n  return b", want: `import (mutantos "os"; "cmp")`},
		"changed code":         {hunk: "- if a >= b {\n+ if MUTANT {", err: "occur 0 times"},
		"ambiguous":            {hunk: "  return a\n+ _ = MUTANT", err: "occur 2 times"},
		"always enabled":       {hunk: "- return b\n+ return a", err: "depends on MUTANT"},
	} {
		t.Run(name, func(t *testing.T) {
			m, err := parse("m", sampleHeader+c.hunk)
			if err != nil {
				t.Fatal(err)
			}
			s := newSource([]byte(sampleSource))
			err = s.apply(m.Name, m.hunks[0])
			if (err != nil) != (c.err != "") || err != nil && !strings.Contains(err.Error(), c.err) {
				t.Fatalf("got error %v, want %q", err, c.err)
			}
			if _, err := parser.ParseFile(token.NewFileSet(), "", s.String(), 0); err != nil || !strings.Contains(s.String(), c.want) {
				t.Errorf("want valid Go with %q, got %v:\n%s", c.want, err, s)
			}
		})
	}
}

func FuzzMutant(f *testing.F) {
	f.Add(sampleHeader + "- if a > b {\n+ if MUTANT {\n  return a")
	f.Fuzz(func(t *testing.T, text string) {
		m, err := parse("m", text)
		if err != nil {
			return
		}
		s := newSource([]byte(sampleSource))
		if s.apply(m.Name, m.hunks[0]) == nil && !strings.Contains(s.String(), Variable) {
			t.Errorf("the mutant applied, but the file does not depend on it:\n%s", s)
		}
	})
}
