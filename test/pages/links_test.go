package pages_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	fenced  = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	span    = regexp.MustCompile("`[^`\n]+`")
	link    = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ +(.+?) *$`)
	// What an anchor leaves out of its heading.
	left = regexp.MustCompile(`[^\p{L}\p{N}_ -]`)
)

// Links between pages, and to files of the tree, lead somewhere, also those to a part of a page.
func TestPagesLinkToWhatExists(t *testing.T) {
	links := 0
	walkPages(t, func(page, text string) {
		text = span.ReplaceAllString(fenced.ReplaceAllString(text, ""), "")
		for _, m := range link.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			links++
			path, anchor, _ := strings.Cut(m[1], "#")
			target := filepath.Join(root, page)
			if path != "" {
				target = filepath.Join(filepath.Dir(target), path)
			}
			if _, err := os.Stat(target); err != nil {
				t.Errorf("%s links to %s, which is not there", page, m[1])
			} else if anchor != "" && !anchors(t, target)[anchor] {
				t.Errorf("%s links to %s: the page has no such heading", page, m[1])
			}
		}
	})
	if links < 20 {
		t.Errorf("only %d links were found on the pages: the pattern fits no more", links)
	}
}

// anchors are those that GitHub gives to a page's headings.
func anchors(t *testing.T, path string) map[string]bool {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	found := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(string(text), ""), -1) {
		name := strings.ReplaceAll(left.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
		for again, first := 1, name; found[name]; again++ {
			name = fmt.Sprintf("%s-%d", first, again)
		}
		found[name] = true
	}
	return found
}

var sourcePath = regexp.MustCompile("`((?:actors|cmd|connectors|deploy|examples|internal|persistence|scripts|sharding|test)/[\\w./-]*\\w)`")

// The changelog is exempt, because it names the paths of earlier versions.
func TestPagesNamePathsThatExist(t *testing.T) {
	walkPages(t, func(page, text string) {
		for _, m := range sourcePath.FindAllStringSubmatch(text, -1) {
			if _, err := os.Stat(filepath.Join(root, m[1])); err != nil && page != "CHANGELOG.md" {
				t.Errorf("%s names %s, which is not in the tree", page, m[1])
			}
		}
	})
}

func TestEveryPageIsInAnIndex(t *testing.T) {
	walkPages(t, func(page, _ string) {
		dir := "docs/"
		if part := "docs/internals/"; strings.HasPrefix(page, part) && page != part+"README.md" {
			dir = part
		}
		name, inManual := strings.CutPrefix(page, dir)
		if inManual && name != "README.md" && !strings.Contains(read(t, dir+"README.md"), "]("+name+")") {
			t.Errorf("%sREADME.md does not link to %s", dir, name)
		}
	})
}
