package pages_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"writ/test/pages"
)

// Every snippet equals its source. Under "make generate", the test rewrites the pages instead.
func TestSnippetsMatchTheirSources(t *testing.T) {
	walkPages(t, func(page, text string) {
		path := filepath.Join(root, page)
		filled, err := pages.FillSnippets(filepath.Dir(path), text)
		if err != nil {
			t.Errorf("%s: %v", page, err)
		}
		switch {
		case filled == text:
		case os.Getenv("WRIT_REFERENCE") != "write":
			t.Errorf("a snippet of %s differs from its source: run \"make generate\", and commit the result", page)
		default:
			if err := os.WriteFile(path, []byte(filled), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// Every guide shows all three languages, and has no code in them that lacks a source.
func TestGuidesShowEachLanguage(t *testing.T) {
	walk(t, filepath.Join(root, "docs/guides"), ".md", func(page, text string) {
		written := pages.WithoutSnippets(text)
		linksOnly := filepath.Base(page) == "chaos.md" // its programs are too long to show
		for language, info := range map[string]string{"Go": "go", "Python": "python", "TypeScript": "ts"} {
			if info == "ts" && filepath.Base(page) == "grpc.md" {
				continue // the tests have no gRPC library for Node.js
			}
			if info == "go" && filepath.Base(page) == "recipes.md" {
				continue // its application is written in the other two
			}
			if strings.Contains(written, "```"+info+"\n") {
				t.Errorf("%s has a %s block without a source: see \"Code in the manual\" in CONTRIBUTING.md", page, language)
			} else if label := "[" + language + "]("; linksOnly && !strings.Contains(text, label) {
				t.Errorf("%s has no link to %s code", page, language)
			} else if !linksOnly && strings.Count(text, label) == strings.Count(written, label) {
				t.Errorf("%s has no %s snippet", page, language)
			}
		}
	})
}

func TestFillSnippets(t *testing.T) {
	dir := t.TempDir()
	const source = `# [START a]
one


# [END a]
def hidden():
    # [START a]
    if two:
        # [START b]
        three
        # [END b]
    # [END a]
# [START unclosed]
four
`
	if err := os.WriteFile(filepath.Join(dir, "a.py"), []byte(source), 0o644); err != nil {
		t.Fatal(err)
	}
	page := func(title, code string) string {
		return "[Python](a.py" + title + ")\n\n```python\n" + code + "```\n\n```text\nkept\n```"
	}
	inList := func(text string) string {
		return strings.ReplaceAll(strings.ReplaceAll("\n"+text, "\n", "\n   "), "   \n", "\n")
	}
	for stale, want := range map[string]string{
		page(` "a"`, ""):         page(` "a"`, "one\n\nif two:\n    three\n"),
		page(` "b"`, "old\n"):    page(` "b"`, "three\n"),
		inList(page(` "b"`, "")): inList(page(` "b"`, "three\n")),
		page("", ""):             page("", "one\n\ndef hidden():\n    if two:\n        three\nfour\n"),
	} {
		if got, err := pages.FillSnippets(dir, stale); err != nil || got != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
	for _, title := range []string{` "missing"`, ` "unclosed"`, "c"} {
		if _, err := pages.FillSnippets(dir, page(title, "")); err == nil {
			t.Errorf("a.py%s was accepted", title)
		}
	}
}
