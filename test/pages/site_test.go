package pages_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// buildSite builds a manual that has one page besides its index, and returns that page's HTML or the errors.
func buildSite(t *testing.T, page string) (text string, ok bool) {
	t.Helper()
	tool(t, "mkdocs")
	tool(t, "dot")
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "docs"), 0o755); err != nil {
		t.Fatal(err)
	}
	const index = "# Manual\n\n## Guides\n\n| Page |\n|---|\n| [Title in the index](a.md) |\n"
	for name, content := range map[string]string{"docs/README.md": index, "docs/a.md": "# A\n\n" + page + "\n", "a.py": "pass\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.CommandContext(t.Context(), root+"/scripts/docs/build.py", dir, dir+"/site").CombinedOutput(); err != nil {
		return string(out), false
	}
	html, err := os.ReadFile(filepath.Join(dir, "site/a.html"))
	if err != nil {
		t.Fatal(err)
	}
	return string(html), true
}

func TestSite(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		page   string
		builds bool
		want   []string
	}{
		"tabs, diagrams and lists": {
			"[Go](../a.py)\n\n```go\n```\n\n[Python](../a.py \"x\")\n\n```python\n```\n\n" +
				"```mermaid\nflowchart LR\n a --> b\n```\n\n1. One\n\n   More\n2. Two",
			true,
			[]string{"Title in the index", `"__tabbed_1_2">Python<`, `href="code/a.py.html"`, `src="diagram-1.svg"`, "<p>More</p>\n</li>\n<li>"},
		},
		"missing file and unknown Mermaid": {
			"[b](b.md)\n\n```mermaid\nflowchart LR\n a ~~~ b\n```", false, []string{"b.md, which is not", "cannot draw the line 'a ~~~ b'"},
		},
		"missing anchor and remote image": {
			"[b](README.md#gone) ![c](https://example.com/c.png)", false, []string{"#gone, which is not", "c.png, which is not"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			text, ok := buildSite(t, c.page)
			for _, want := range c.want {
				if ok != c.builds || !strings.Contains(text, want) {
					t.Fatalf("built: %v; want %v and %q in:\n%s", ok, c.builds, want, text)
				}
			}
		})
	}
}
