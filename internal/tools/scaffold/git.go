package scaffold

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
)

// gitURL matches the URLs that git can fetch but go.mod cannot name, and an optional revision after them.
var gitURL = regexp.MustCompile(`^((?:file://|ssh://[^/]+/|\w[\w.-]*@[\w.-]+:).+?)(?:@(\w[\w.+-]*))?$`)

// fetch returns a copy of a revision of Writ, or of the default branch. With a copy, the project builds on machines
// that have no access to the repository.
func fetch(ctx context.Context, url, revision string) (source, error) {
	dir, err := os.MkdirTemp("", "writ-new-")
	if err != nil {
		return source{}, err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	if _, err := git(ctx, "clone", "--quiet", "--bare", "--", url, dir); err != nil {
		return source{}, fmt.Errorf("--writ: git cannot clone %q: %w", url, err)
	}
	revision = cmp.Or(revision, "HEAD")
	archive, err := git(ctx, "--git-dir", dir, "archive", "--format=zip", "-0", revision)
	if err != nil {
		return source{}, fmt.Errorf("--writ: %q has no tag, branch or commit %q: %w", url, revision, err)
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return source{}, err
	}
	s, ok := sourceIn(files)
	if !ok {
		return source{}, fmt.Errorf("--writ: %q is not a repository of Writ", url)
	}
	return s, nil
}

func git(ctx context.Context, args ...string) ([]byte, error) {
	var reason strings.Builder
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Stderr = &reason
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, strings.TrimSpace(reason.String()))
	}
	return out, nil
}
