package scaffold_test

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"writ/docs"
	"writ/internal/tools/scaffold"
)

func TestMain(m *testing.M) {
	scaffold.Manual = docs.Pages
	m.Run()
}

func read(t *testing.T, files fs.FS, name string) string {
	t.Helper()
	text, err := fs.ReadFile(files, name)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

func TestProjectHasThePagesThatItCites(t *testing.T) {
	cited := regexp.MustCompile("`([^` ]+\\.md)`")
	for _, language := range []string{"go", "python", "typescript"} {
		project := os.DirFS(newProject(t, language))
		for _, file := range []string{"README.md", "AGENTS.md"} {
			pages := cited.FindAllStringSubmatch(read(t, project, file), -1)
			if len(pages) == 0 {
				t.Errorf("%s: %s cites no page", language, file)
			}
			for _, page := range pages {
				read(t, project, page[1])
			}
		}
	}
}

func TestManualLinksOnlyToItself(t *testing.T) {
	dir := filepath.Join(newProject(t, "python"), ".writ/manual")
	shell(t, dir, `diff -r . "$1/.writ/manual"; test ! -e internals`, newProject(t, "go")) // built in, and from the source
	manual := os.DirFS(dir)
	code, link := regexp.MustCompile("(?s)```.*?```"), regexp.MustCompile(`\]\(([\w./-]+\.\w+)[#) ]`)
	pages, _ := fs.Glob(manual, "*/*.md")
	for _, page := range append(pages, "README.md") {
		text := read(t, manual, page)
		for _, target := range link.FindAllStringSubmatch(code.ReplaceAllString(text, ""), -1) {
			read(t, manual, path.Join(path.Dir(page), target[1]))
		}
		for _, block := range code.FindAllString(read(t, docs.Pages, page), -1) {
			if !strings.Contains(text, block) {
				t.Errorf("%s: this code has changed:\n%s", page, block)
			}
		}
	}
	for page, want := range map[string]string{
		"README.md":       "See the internals.",
		"guides/kinds.md": "[sink](sinks.md)",
		"guides/sagas.md": "`entity.NewStep[M](saga, \"new\", \"old\")`",
	} {
		if !strings.Contains(read(t, manual, page), want) {
			t.Errorf("%s lacks %q", page, want)
		}
	}
}

func TestUpdateReplacesTheManualButNotTheInstructions(t *testing.T) {
	dir := newProject(t, "typescript")
	shell(t, dir, `cp -R . ../before; rm -r .writ AGENTS.md`)
	if u := update(t, dir); len(u.Written) != 2 || u.Backup != "" {
		t.Errorf("the update of a project without a manual: %+v", u.Written)
	}
	shell(t, dir, `diff -r . ../before; echo mine | tee AGENTS.md ../before/AGENTS.md .writ/manual/stale.md .writ/kept ../before/.writ/kept`)
	update(t, dir)
	shell(t, dir, `diff -r . ../before`)
	if u := update(t, dir); len(u.Written) > 0 {
		t.Errorf("a second update wrote %v", u.Written)
	}
}

// Python imports any directory as a package. One named "requests" would hide that the library of that name is missing.
func TestPythonProjectHasNoAccidentalPackage(t *testing.T) {
	project := os.DirFS(newProject(t, "python"))
	entries, err := fs.ReadDir(project, ".")
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if e.IsDir() && e.Name() != "writ" && !strings.ContainsAny(e.Name(), ".-") {
			t.Errorf("\"import %s\" would succeed", e.Name())
		}
	}
	for _, body := range regexp.MustCompile(`"@([^"]+)"`).FindAllStringSubmatch(read(t, project, "README.md"), -1) {
		read(t, project, body[1])
	}
}
