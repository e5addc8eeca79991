package ship_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

var (
	root, _ = filepath.Abs("../..")
	program = cmp.Or(os.Getenv("WRIT_NODE"), filepath.Join(root, "dist/writ"))
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func need(t *testing.T, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("%s is not installed", tool)
		}
	}
}

// shell runs scripts in a directory of its own, $HERE. $TREE is the source, $PROGRAM the program.
type shell struct {
	dir string
	env []string
}

func newShell(t *testing.T) *shell {
	t.Helper()
	dir := t.TempDir()
	return &shell{dir, append(os.Environ(), "HERE="+dir, "TREE="+root, "PROGRAM="+program)}
}

// run fails the test unless the script passes and says all that is wanted.
func (s *shell) run(t *testing.T, script string, wanted ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = s.dir, s.env
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s\n%v: %s", script, err, out)
	}
	for _, want := range wanted {
		if !strings.Contains(string(out), want) {
			t.Errorf("%s\ndoes not say %q: %s", script, want, out)
		}
	}
	return strings.TrimSpace(string(out))
}

// ownAddress is one of Linux's loopback addresses. On it the default ports are free.
func ownAddress() string {
	return fmt.Sprintf("127.%d.%d.%d", 100+rand.N(100), rand.N(256), 1+rand.N(254))
}

// serve runs a service until the test ends, and then stops it as a supervisor would.
func serve(t *testing.T, args ...string) *process.Process {
	t.Helper()
	p := processtest.Start(t, process.Command{Args: args})
	t.Cleanup(func() {
		if state := p.Stop(syscall.SIGTERM, 15*time.Second); !state.Success() {
			t.Errorf("%q: %v", args, state)
		}
	})
	return p
}

const deposit = `"$PROGRAM" submit --kind account --id alice --key k --command writ.account.v1.Deposit --json '{"amount_minor": 5, "currency": "EUR"}'`

// awaitFile is a command that waits until a file matches a pattern.
func awaitFile(pattern string) string {
	return "for _ in {1..600}; do if compgen -G '" + pattern + "'; then break; fi; sleep 0.1; done"
}
