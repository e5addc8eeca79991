package pages

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

// marker separates the written part of a reference page from the generated part that follows it.
const marker = "<!-- \"make generate\" generates the rest of this page from the code. Do not edit it. -->\n\n"

// Generated fails the test unless the generated part of the page at path is text. If the variable
// WRIT_REFERENCE is "write", as under "make generate", it rewrites that part instead.
func Generated(t *testing.T, path, text string) {
	t.Helper()
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	written, generated, found := strings.Cut(string(page), marker)
	switch {
	case !found:
		t.Fatalf("%s lacks the line %s", path, marker)
	case generated == text:
	case os.Getenv("WRIT_REFERENCE") != "write":
		t.Errorf("%s is stale: run \"make generate\", and commit the result", path)
	default:
		if err := os.WriteFile(path, []byte(written+marker+text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// Row formats one row of a Markdown table.
func Row(cells ...string) string {
	escape := strings.NewReplacer("|", `\|`, "\n", " ")
	var row strings.Builder
	for _, cell := range cells {
		row.WriteString("| " + escape.Replace(cell) + " ")
	}
	return row.String() + "|\n"
}

// Code formats names as a list of code spans. It skips empty names.
func Code(names ...string) string {
	var spans []string
	for _, name := range names {
		if name != "" {
			spans = append(spans, "`"+name+"`")
		}
	}
	return strings.Join(spans, ", ")
}

var (
	quotedCommand = regexp.MustCompile(`"(writ [^"]+)"`)
	markup        = regexp.MustCompile(`[*<]`)
)

// Prose formats a help text as Markdown.
func Prose(help string) string {
	return quotedCommand.ReplaceAllString(markup.ReplaceAllString(help, `\$0`), "`$1`")
}
