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
	"strconv"
	"strings"
)

var (
	// gitURL matches the URLs that git can fetch but go.mod cannot name, and an optional revision after them.
	gitURL = regexp.MustCompile(`^((?:file://|ssh://[^/]+/|\w[\w.-]*@[\w.-]+:).+?)(?:@(\w[\w.+-]*))?$`)
	// sshURL matches all that precedes the repository's path, the host in either form of the URL, and that path.
	sshURL     = regexp.MustCompile(`^(ssh://(?:[\w.-]+@)?([\w.-]+)(?::\d+)?/|[\w.-]+@([\w.-]+):/?)(.+?)(?:\.git)?/?$`)
	releaseTag = regexp.MustCompile(`^v[01]\.\d+\.\d+$`)
)

// repository is a git repository that Go fetches as a module, over SSH.
type repository struct {
	module     string
	ssh, https string // the prefix of the user's URL, and of the URL that Go derives from the module's path
}

// repositoryAt returns nil if no module path can name the URL, as with a local one, or an alias of a host.
func repositoryAt(url string) *repository {
	parts := sshURL.FindStringSubmatch(url)
	if parts == nil {
		return nil
	}
	host := parts[2] + parts[3]
	module := host + "/" + parts[4]
	if host != "github.com" && host != "bitbucket.org" { // Go knows these hosts, and refuses the suffix there
		module += ".git"
	}
	if !modulePath.MatchString(module) || strings.Contains(module, "~") {
		return nil
	}
	return &repository{module: module, ssh: parts[1], https: "https://" + host + "/"}
}

// setup returns the commands after which Go can fetch the module.
func (r *repository) setup() []string {
	return []string{"go env -w GOPRIVATE=" + r.module, fmt.Sprintf(`git config --global "url.%s.insteadOf" %s`, r.ssh, r.https)}
}

// environment returns variables that have the effect of setup for one command, and keep the user's own settings.
func (r *repository) environment(ctx context.Context) ([]string, error) {
	count, _ := strconv.Atoi(os.Getenv("GIT_CONFIG_COUNT")) // 0 if it is not set
	env := []string{
		fmt.Sprintf("GIT_CONFIG_COUNT=%d", count+1),
		fmt.Sprintf("GIT_CONFIG_KEY_%d=url.%s.insteadOf", count, r.ssh),
		fmt.Sprintf("GIT_CONFIG_VALUE_%d=%s", count, r.https),
	}
	for _, name := range []string{"GONOPROXY", "GONOSUMDB"} { // GOPRIVATE is only their default
		patterns, err := exec.CommandContext(ctx, "go", "env", name).Output()
		if err != nil {
			return nil, err
		}
		env = append(env, name+"="+r.module+","+string(bytes.TrimSpace(patterns)))
	}
	return env, nil
}

// fetch returns a revision of Writ, or the default branch. A new project imports it from the repository if Go can
// fetch that, and otherwise gets a copy.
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
	s.repository = repositoryAt(url)
	if s.repository == nil {
		return s, nil
	}
	if !releaseTag.MatchString(revision) { // "go mod tidy" turns a commit into a version
		commit, err := git(ctx, "--git-dir", dir, "rev-parse", revision+"^{commit}")
		if err != nil {
			return source{}, err
		}
		revision = string(bytes.TrimSpace(commit))
	}
	s.replacement = s.repository.module + " " + revision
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
