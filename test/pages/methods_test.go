package pages_test

import (
	"path/filepath"
	"regexp"
	"testing"
)

var methodLink = regexp.MustCompile("\\[`(\\w+)\\.(\\w+)`\\]\\(([^)]+\\.go)\\)")

// The page leads its reader through the code, so each method must be in the file that it links to.
func TestShardFilePageNamesMethodsThatExist(t *testing.T) {
	const page = "docs/internals/shard-file.md"
	links := methodLink.FindAllStringSubmatch(read(t, page), -1)
	if len(links) < 10 {
		t.Fatalf("%s links to only %d methods", page, len(links))
	}
	for _, m := range links {
		receiver, method, file := m[1], m[2], filepath.Join(filepath.Dir(page), m[3])
		if !regexp.MustCompile(`(?m)^func \(\w+ \*?` + receiver + `\) ` + method + `\(`).MatchString(read(t, file)) {
			t.Errorf("%s names %s.%s, which %s does not declare", page, receiver, method, file)
		}
	}
}
