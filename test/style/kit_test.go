package style

import (
	"os/exec"
	"strings"
	"testing"
)

// Every user's tests compile the test kit, so it must not depend on what only a real node needs.
func TestKitHasNoHeavyDependencies(t *testing.T) {
	packages, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "writ/actors/entitytest").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, module := range []string{"github.com/cockroachdb/pebble", "github.com/twmb/franz-go", "github.com/jackc/pgx", "github.com/aws/"} {
		if strings.Contains(string(packages), module) {
			t.Errorf("actors/entitytest depends on %s", module)
		}
	}
}
