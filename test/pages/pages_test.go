package pages_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	root = "../.."
	// guidesCode, sagasCode and agentCode are the pages whose commands run the code of the guides.
	guidesCode = "examples/guides/README.md"
	sagasCode  = "examples/sagas/README.md"
	agentCode  = "examples/agent/README.md"
)

var (
	testFunc = regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)
	testName = regexp.MustCompile(`\bTest[A-Z]\w*…?`)
)

// A page that maps a promise to a test that is not there proves nothing: every name
// of a test on the pages is one in the tree, or with "…" the beginning of one.
func TestPagesNameTestsThatExist(t *testing.T) {
	tests := map[string]bool{"TestCase": true} // a class of Python's unittest
	walk(t, root, "_test.go", func(_, text string) {
		for _, m := range testFunc.FindAllStringSubmatch(text, -1) {
			tests[m[1]] = true
		}
	})
	begins := func(with string) bool {
		for name := range tests {
			if strings.HasPrefix(name, with) {
				return true
			}
		}
		return false
	}
	named := 0
	page := func(path, text string) {
		if path == "docs/reference/go.md" {
			return // it shows the tests of an imagined application
		}
		for _, name := range testName.FindAllString(text, -1) {
			named++
			with, open := strings.CutSuffix(name, "…")
			if !tests[name] && (!open || !begins(with)) && name != "TestClient" { // a class of FastAPI
				t.Errorf("%s names %s, which is no test", path, name)
			}
		}
	}
	walkPages(t, page)
	if named < 10 {
		t.Errorf("only %d names of tests were found on the pages: the pattern fits no more", named)
	}
}

// walkPages shows the pages at the root and in docs, by their paths from the root.
func walkPages(t *testing.T, show func(path, text string)) {
	t.Helper()
	for _, page := range []string{"README.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md", guidesCode, sagasCode, agentCode, "test/README.md"} {
		text, err := os.ReadFile(filepath.Join(root, page))
		if err != nil {
			t.Fatal(err)
		}
		show(page, string(text))
	}
	walk(t, filepath.Join(root, "docs"), ".md", func(path, text string) {
		show(strings.TrimPrefix(path, root+"/"), text)
	})
}

// walk shows the files below a directory whose names end so.
func walk(t *testing.T, dir, end string, show func(path, text string)) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || !strings.HasSuffix(path, end) {
			return err
		}
		text, err := os.ReadFile(path)
		show(path, string(text))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
