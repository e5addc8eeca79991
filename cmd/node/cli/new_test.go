package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// That the project runs, test/pages shows with the tutorial.
func TestNewProject(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	dir := filepath.Join(home, "box-office")
	call(t, "new", filepath.Join(home, "Box Office")).says(t, 2, "lowercase letters")
	call(t, "new", dir, "--module", "https://example.com/x").says(t, 2, "--module")
	call(t, "new", dir, "--writ", "example.com/writ").says(t, 2, "with its version")
	call(t, "new", dir, "--writ", home).says(t, 2, "directory of a clone")
	if left, err := os.ReadDir(home); err != nil || len(left) > 0 {
		t.Fatalf("refusals have left %v: %v", left, err)
	}
	call(t, "new", dir, "--module", "example.org/box", "--writ", "https://example.org/w.git@v1.2.3", "--no-tidy").says(t, 0, "go mod tidy")
	call(t, "new", dir).says(t, 2, "not empty")
	for name, want := range map[string]string{"go.mod": "=> example.org/w.git v1.2.3", "worker/main.go": `"example.org/box/kinds"`, "docker-compose.yml": `WRIT_CLUSTER: "box-office"`} {
		if text, err := os.ReadFile(filepath.Join(dir, name)); err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %s: %s, %v", name, want, text, err)
		}
	}
	call(t, "new", filepath.Join(home, "other"), "--json").says(t, 0, `"example.com/other"`, `".gitignore"`)
}
