package pages_test

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

func TestTestedVersionsAreThePinnedOnes(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile(filepath.Join(root, name))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	pinned := map[string]string{}
	for _, line := range regexp.MustCompile(`(?m)^(\w+)=v?(\S+)`).FindAllStringSubmatch(read("scripts/versions"), -1) {
		pinned[line[1]] = line[2]
	}
	const page = "docs/reference/compatibility.md"
	rows := regexp.MustCompile("(?m)^\\|[^|]+\\| ([^|]+) \\|.*`(\\w+)` \\|$").FindAllStringSubmatch(read(page), -1)
	if len(rows) == 0 {
		t.Fatalf("%s names no variable", page)
	}
	for _, row := range rows {
		if version, variable := row[1], row[2]; version != pinned[variable] {
			t.Errorf("%s lists %s, but %s is %q", page, version, variable, pinned[variable])
		}
	}
}
