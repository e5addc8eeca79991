// Package releases lists the releases of Writ, and builds them from the repository's history.
//
// Its test opens a data directory and a backup of every release. Each release wrote its own archive in
// testdata, together with what it answered about that data. "make generate STAGES=fixtures" writes the archive of a new
// release. Never replace an archive to make the test pass: users have the same data.
package releases

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"writ/internal/tools/process"
)

//go:embed releases.txt
var list string

// Release is one line of releases.txt.
type Release struct {
	Version string
	// Format is the newest format that the release reads.
	Format uint32
	Commit string
}

// All returns the releases, oldest first.
func All() (all []Release) {
	for line := range strings.Lines(list) {
		if strings.HasPrefix(line, "#") || strings.TrimSpace(line) == "" {
			continue
		}
		var r Release
		if _, err := fmt.Sscan(line, &r.Version, &r.Format, &r.Commit); err != nil {
			panic(fmt.Sprintf("releases.txt: %q is not a version, a format and a commit: %v", line, err))
		}
		all = append(all, r)
	}
	return all
}

// Last returns the latest release.
func Last() Release {
	all := All()
	return all[len(all)-1]
}

// Named returns the release of a version, which must be listed.
func Named(version string) Release {
	for _, r := range All() {
		if r.Version == version {
			return r
		}
	}
	panic("releases.txt does not list version " + version)
}

// root is the repository's root, as seen from a package directly below test/.
const root = "../.."

// Extract writes the release's source into an existing directory.
func (r Release) Extract(dir string) error {
	cmd := exec.Command("bash", "-o", "pipefail", "-c", `git -C "$0" archive "$1" | tar -x -C "$2"`, root, r.Commit, dir)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf(`extract version %s (in a shallow clone, run "git fetch --unshallow"): %w: %s`, r.Version, err, out)
	}
	return nil
}

// Binary returns the path of the release's binary. It builds it into dist/test, unless an earlier run has.
func (r Release) Binary() (path string, err error) {
	path, err = filepath.Abs(filepath.Join(root, "dist", "test", "node-"+r.Commit))
	if _, missing := os.Stat(path); err != nil || missing == nil {
		return path, err
	}
	source, err := os.MkdirTemp("", "writ-release-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(source)) }()
	if err := r.Extract(source); err != nil {
		return "", err
	}
	unfinished := path + "." + filepath.Base(source) // another test may be looking for the same binary
	if err := build(source, "./cmd/node", unfinished); err != nil {
		return "", err
	}
	return path, os.Rename(unfinished, path)
}

func build(source, program, binary string) error {
	_, err := process.Run(context.Background(), process.Command{Args: []string{"go", "build", "-C", source, "-trimpath", "-ldflags=-w", "-o", binary, program}, Env: []string{"CGO_ENABLED=0"}})
	return err
}
