package scaffold_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"writ/internal/tools/scaffold"
)

func newProject(t *testing.T, language string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "shop")
	p, err := scaffold.PlanWorker(dir, language)
	if language == "go" {
		p, err = scaffold.Plan(t.Context(), dir, "", "")
	}
	if err == nil {
		err = p.Write()
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

func shell(t *testing.T, dir, script string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

func update(t *testing.T, dir string) *scaffold.Update {
	t.Helper()
	u, err := scaffold.PlanUpdate(t.Context(), dir, "")
	if err == nil {
		err = u.Apply()
	}
	if err != nil {
		t.Fatal(err)
	}
	return u
}

func TestUpdateReplacesOnlyTheCopy(t *testing.T) {
	for language, versionFile := range map[string]string{"python": "_version.py", "typescript": "version.ts", "go": "cmd/node/node/config.go"} {
		t.Run(language, func(t *testing.T) {
			dir := newProject(t, language)
			shell(t, dir, `echo mine >>README.md; cp -R . ../before`)
			current := update(t, dir)
			if current.Backup != "" || current.From == "" || current.From != current.To || current.Language != language {
				t.Fatalf("a new project was updated from %q to %q", current.From, current.To)
			}
			backups := map[string]string{}
			for _, edit := range []string{"first", "second"} {
				shell(t, current.Dir, `rm "$1"; echo "$2" >edit`, versionFile, edit)
				backups[edit] = update(t, dir).Backup
				shell(t, dir, `diff -r -x .writ-backup . ../before`)
			}
			for edit, backup := range backups {
				shell(t, backup, `grep "$1" edit`, edit)
			}
			shell(t, current.Dir, `printf "VERSION = '0.100.0'\r\n" >"$1"`, versionFile)
			if _, err := scaffold.PlanUpdate(t.Context(), dir, ""); err == nil || !strings.Contains(err.Error(), "downgrade") {
				t.Errorf("a newer copy: %v", err)
			}
		})
	}
}

func TestUpdateRefusesWhatIsNoCopy(t *testing.T) {
	for change, want := range map[string]string{
		"rm -r writ":                      "no copy",
		"rm writ/*; touch writ/mine.py":   "no copy",
		"mv writ other; ln -s other writ": "is a link",
		"touch writ/.git":                 "with git",
	} {
		dir := newProject(t, "python")
		shell(t, dir, change)
		if _, err := scaffold.PlanUpdate(t.Context(), dir, ""); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("after %q: %v, want %q", change, err, want)
		}
	}
}

func TestGoCopyIsComplete(t *testing.T) {
	dir := newProject(t, "go")
	shell(t, dir, `go list -deps -test ./... writ/... >/dev/null; grep -F '"./third_party/writ"' go.mod; grep '^[0-9]' third_party/writ/VERSION`)
	if extra := shell(t, dir, `find third_party -type d -name '_*' -prune -o \( -name '*_test.*' -o -name '*.md' -o -name testdata \) -print`); extra != "" {
		t.Errorf("the copy has:\n%s", extra)
	}
}

func TestExplicitCloneIsNotCopied(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "shop")
	p, err := scaffold.Plan(t.Context(), dir, "", "../../..")
	if err == nil {
		err = p.Write()
	}
	if _, missing := os.Stat(filepath.Join(dir, "third_party")); err != nil || missing == nil {
		t.Fatal(err, missing)
	}
	shell(t, dir, `grep 'writ => "/' go.mod`)
}

func TestOrderOfVersions(t *testing.T) {
	ordered := []string{"", "0.9.0", "0.10.0", "0.10.2", "1.0.0-rc.1", "1.0.0"}
	for i, a := range ordered {
		for j, b := range ordered {
			if scaffold.IsOlder(a, b) != (i < j) {
				t.Errorf("%q and %q are in the wrong order", a, b)
			}
		}
	}
}
