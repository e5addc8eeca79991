package scaffold_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"writ/internal/tools/scaffold"
)

func TestWritFromAGitURL(t *testing.T) {
	host := t.TempDir()
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(host, "config"))
	t.Setenv("GIT_ALLOW_PROTOCOL", "file")
	setup := exec.CommandContext(t.Context(), "sh", "-ec", `
		git config --global user.name test; git config --global user.email test@example.com
		git config --global --add "url.file://$PWD/.insteadOf" git@git.invalid:
		git config --global --add "url.file://$PWD/.insteadOf" ssh://git@git.invalid:2222/
		git config --global --add "url.file://$PWD/.insteadOf" git@github.com:
		git config --global --add "url.file://$PWD/.insteadOf" git@alias:
		git init -q writ; cd writ; echo 'module writ' >go.mod; echo sums >go.sum
		git add .; git commit -qm other; git tag other; mkdir -p internal/tools/scaffold
		for v in v1 v2; do printf $v >internal/tools/scaffold/version; git add .; git commit -qm $v; git tag $v; done
		git tag v0.1.0 v1; git clone -q --bare . ../writ.git; git rev-parse v1 v2 >../commits`)
	setup.Dir = host
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for url, want := range map[string]string{
		"file://" + host + "/writ": "v2", "file://" + host + "/writ@v1": "v1",
		"git@alias:writ@v1": "v1",
	} {
		dir := filepath.Join(t.TempDir(), "shop")
		p, err := scaffold.Plan(t.Context(), dir, "", url)
		if err == nil {
			err = p.Write()
		}
		mod, _ := os.ReadFile(filepath.Join(dir, "go.mod"))
		got, _ := os.ReadFile(filepath.Join(dir, "third_party/writ/internal/tools/scaffold/version"))
		if err != nil || p.Tidy || string(got) != want || !strings.Contains(string(mod), `writ => "./third_party/writ"`) {
			t.Errorf("%s gives version %q, want %q: %v\n%s", url, got, want, err, mod)
		}
	}
	text, _ := os.ReadFile(filepath.Join(host, "commits"))
	commits := strings.Fields(string(text))
	for url, want := range map[string]struct{ replacement, prefix string }{
		"git@git.invalid:writ":                   {"git.invalid/writ.git " + commits[1], "git@git.invalid:"},
		"git@git.invalid:writ.git@v1":            {"git.invalid/writ.git " + commits[0], "git@git.invalid:"},
		"ssh://git@git.invalid:2222/writ@v0.1.0": {"git.invalid/writ.git v0.1.0", "ssh://git@git.invalid:2222/"},
		"git@github.com:writ.git@v0.1.0":         {"github.com/writ v0.1.0", "git@github.com:"},
	} {
		dir := filepath.Join(t.TempDir(), "shop")
		p, err := scaffold.Plan(t.Context(), dir, "", url)
		if err == nil {
			err = p.Write()
		}
		mod, _ := os.ReadFile(filepath.Join(dir, "go.mod"))
		if err != nil || !p.Tidy || !strings.HasSuffix(string(mod), "\nreplace writ => "+want.replacement+"\n") || !strings.Contains(string(mod), "url."+want.prefix+".insteadOf") {
			t.Errorf("%s: %v, want %v:\n%s", url, err, want, mod)
		}
		if _, err := os.Stat(filepath.Join(dir, "third_party")); err == nil {
			t.Errorf("%s: the project has a copy", url)
		}
	}
	for path, want := range map[string]string{"absent": "cannot clone", "writ@v3": "no tag", "writ@other": "not a repository of Writ"} {
		if _, err := scaffold.Plan(t.Context(), filepath.Join(host, "shop"), "", "file://"+host+"/"+path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", path, err, want)
		}
	}
}
