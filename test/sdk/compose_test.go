package sdk

import (
	"os"
	"os/exec"
	"testing"
)

// TestComposeFilesOfNewProjects follows the README of a new project in containers, and deploys a change. Its long form
// deploys a second one. In Go, that adds a sink function, whose calls must survive a restart of all containers.
func TestComposeFilesOfNewProjects(t *testing.T) {
	t.Parallel()
	composeNewProjects(t, "", os.Getenv("WRIT_LONG") != "")
}

// TestComposeRestartLosesNoCall restarts all containers of a new project while calls run that cannot be repeated.
func TestComposeRestartLosesNoCall(t *testing.T) {
	t.Parallel()
	composeNewProjects(t, "restart", os.Getenv("WRIT_LONG") != "")
}

// TestComposeSecureCluster follows the manual from a clone to a cluster with TLS and tokens.
func TestComposeSecureCluster(t *testing.T) {
	t.Parallel()
	needCompose(t)
	if out, err := exec.CommandContext(t.Context(), "bash", "testdata/secure.sh", t.TempDir()).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func composeNewProjects(t *testing.T, scenario string, withGo bool) {
	t.Helper()
	needCompose(t)
	for _, language := range []string{"python", "typescript", "go"} {
		t.Run(language, func(t *testing.T) {
			if language == "go" && !withGo {
				t.Skip("SKIP: it links several binaries, so it runs with WRIT_LONG=1 only")
			}
			t.Parallel()
			if out, err := exec.CommandContext(t.Context(), "bash", "testdata/compose.sh", t.TempDir(), language, scenario).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		})
	}
}

func needCompose(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("SKIP: slow, and needs Docker")
	}
	if exec.CommandContext(t.Context(), "sh", "-c", "docker info && command -v docker-compose tsc node python3").Run() != nil {
		t.Skip("SKIP: needs Docker, docker-compose, Python, Node.js and tsc")
	}
}
