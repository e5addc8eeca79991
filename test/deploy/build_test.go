package deploy

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"writ/test/chaos"
)

const (
	example   = "../../examples/billing"
	protoFile = "proto/billing/v1/billing.proto"
)

// buildEarlier builds the example as it was before three changes: a field of a timer's command was
// removed, a field of a sink's request was renamed, and the projection stopped adding refunds.
func buildEarlier(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	edit := func(name string, oldNew ...string) {
		t.Helper()
		content, err := os.ReadFile(filepath.Join(example, name))
		must(t, err)
		text := string(content)
		for i := 0; i < len(oldNew); i += 2 {
			if strings.Count(text, oldNew[i]) != 1 {
				t.Fatalf("%s must contain %q once", name, oldNew[i])
			}
			text = strings.Replace(text, oldNew[i], oldNew[i+1], 1)
		}
		write(t, filepath.Join(dir, name), text)
	}
	edit(protoFile, "reserved 1;", "string note = 1;", "string currency_code = 4;", "string currency = 4;")
	edit("kinds/subscription.go", "&v1.Renew{}", `&v1.Renew{Note: "monthly"}`, "CurrencyCode:", "Currency:")
	edit("kinds/kinds.go", "entity.Project(k, 2,", "entity.Project(k, 1,", "-= p.AmountMinor", "+= p.AmountMinor")
	for _, name := range []string{"proto/billing/v1/billing.pb.go", "kinds/subscription.go", "kinds/kinds.go"} {
		original, err := filepath.Abs(filepath.Join(example, name))
		must(t, err)
		overlay.Replace[original] = filepath.Join(dir, name)
	}
	text, err := json.Marshal(overlay)
	must(t, err)
	write(t, filepath.Join(dir, "overlay.json"), string(text))
	write(t, filepath.Join(dir, "go.mod"), "module writ/examples/billing\n")

	protogen, err := chaos.Build("cmd/protogen", "")
	must(t, err)
	binary := filepath.Join(dir, "billing")
	for _, args := range [][]string{
		{protogen, filepath.Join(dir, "proto")},
		{"go", "build", "-ldflags=-s -w", "-overlay", filepath.Join(dir, "overlay.json"), "-o", binary, example},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%q: %v\n%s", args, err, out)
		}
	}
	return binary
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
