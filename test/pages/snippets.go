package pages

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
)

var (
	// snippet matches a link that stands alone, and the fenced block after it. The groups are everything before
	// the code, the indentation, the file, the region, and the closing fence.
	snippet    = regexp.MustCompile("(?m)^(( *)\\[[^\\]\n]+\\]\\(([^)\\s]+)(?: \"([\\w-]+)\")?\\)\n\n *```\\w+\n)(?:.*\n)*?( *```)$")
	regionMark = regexp.MustCompile(`^\s*(?://|#) \[(START|END) ([\w-]+)\]$`)
)

// FillSnippets returns a page of the directory dir with the current code in each snippet. A snippet is a
// fenced block that follows a link to its source. The link's title names a region of that file.
func FillSnippets(dir, page string) (string, error) {
	var errs []error
	filled := snippet.ReplaceAllStringFunc(page, func(old string) string {
		m := snippet.FindStringSubmatch(old)
		head, indent, file, name, end := m[1], m[2], m[3], m[4], m[5]
		lines, err := readRegion(filepath.Join(dir, file), name)
		if err != nil {
			errs = append(errs, err)
			return old
		}
		var code strings.Builder
		for _, line := range lines {
			code.WriteString(strings.TrimRight(indent+line, " ") + "\n")
		}
		return head + code.String() + end
	})
	return filled, errors.Join(errs...)
}

// WithoutSnippets returns a page without the blocks that have a source.
func WithoutSnippets(page string) string { return snippet.ReplaceAllString(page, "") }

// readRegion returns the lines of a region, or of the whole file if name is empty. If the region has
// several parts, an empty line separates them.
func readRegion(path, name string) ([]string, error) {
	source, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var region, part []string
	inside := name == ""
	for line := range strings.SplitSeq(string(source), "\n") {
		switch mark := regionMark.FindStringSubmatch(line); {
		case mark == nil && inside:
			part = append(part, line)
		case mark == nil || mark[2] != name:
		case mark[1] == "START":
			inside = true
		default:
			region = append(append(region, tidy(part)...), "")
			part, inside = nil, false
		}
	}
	if name == "" {
		return tidy(part), nil
	}
	if region = tidy(region); inside || len(region) == 0 {
		return nil, fmt.Errorf("%s has no code between the comments [START %s] and [END %[2]s]", path, name)
	}
	return region, nil
}

// tidy removes the indentation that all lines share, and drops leading, trailing and repeated empty lines.
func tidy(lines []string) (kept []string) {
	indent, gap := math.MaxInt, false
	for _, line := range lines {
		if line != "" {
			indent = min(indent, len(line)-len(strings.TrimLeft(line, " \t")))
		}
	}
	for _, line := range lines {
		if line != "" {
			if gap && kept != nil {
				kept = append(kept, "")
			}
			kept = append(kept, line[indent:])
		}
		gap = line == ""
	}
	return kept
}
