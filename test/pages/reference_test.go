package pages_test

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var goComment = regexp.MustCompile(`(?m)^\s*//.*$`)

// The reference is generated from a running node and from the parser of the command line. This test
// searches the source for what those two could miss: a metric that appears only under some condition,
// and a variable that sets no flag.
func TestReferenceIsComplete(t *testing.T) {
	patterns := map[string]*regexp.Regexp{
		"metrics.md":     regexp.MustCompile(`"(writ_[a-z0-9_]+)",\s+(?:Help: +)?"`),
		"environment.md": regexp.MustCompile(`(?:env:|env\(|Env\(|Variable += )"([A-Z][A-Z0-9_]+)[",]`),
	}
	testHelpers := regexp.MustCompile(`/(fault|testutil|processtest)/`)
	for page, pattern := range patterns {
		defined, found := read(t, "docs/reference/"+page), 0
		for _, dir := range []string{"actors", "base", "cmd", "connectors", "internal", "persistence", "sharding"} {
			walk(t, filepath.Join(root, dir), ".go", func(path, text string) {
				if strings.HasSuffix(path, "_test.go") || testHelpers.MatchString(path) {
					return // only Writ's own tests use these
				}
				for _, m := range pattern.FindAllStringSubmatch(goComment.ReplaceAllString(text, ""), -1) {
					if m[1] == "WRIT_CHAOS_NODE" {
						continue // "writ chaos" sets it for its own child processes
					}
					found++
					if !strings.Contains(defined, "`"+m[1]+"`") {
						t.Errorf("%s has %s, which docs/reference/%s does not define", path, m[1], page)
					}
				}
			})
		}
		if found < 30 {
			t.Errorf("the pattern for %s finds only %d names", page, found)
		}
	}
}
