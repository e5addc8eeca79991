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
		git init -q writ; cd writ; echo 'module writ' >go.mod; echo sums >go.sum
		git add .; git commit -qm other; git tag other; mkdir -p internal/tools/scaffold
		for v in v1 v2; do printf $v >internal/tools/scaffold/version; git add .; git commit -qm $v; git tag $v; done`)
	setup.Dir = host
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for url, want := range map[string]string{
		"file://" + host + "/writ": "v2", "file://" + host + "/writ@v1": "v1",
		"git@git.invalid:writ": "v2", "git@git.invalid:writ@v1": "v1", "ssh://git@git.invalid:2222/writ": "v2",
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
	for path, want := range map[string]string{"absent": "cannot clone", "writ@v3": "no tag", "writ@other": "not a repository of Writ"} {
		if _, err := scaffold.Plan(t.Context(), filepath.Join(host, "shop"), "", "file://"+host+"/"+path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", path, err, want)
		}
	}
}
