package pages_test

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var (
	makeSpan  = regexp.MustCompile("`make ([a-z0-9-]+)(?: STAGES=([a-z0-9-]+|'[^']*'))?[^`]*`")
	stageName = regexp.MustCompile(`scripts/stage/[a-z0-9-]+`)
	makeLine  = regexp.MustCompile(`(?m)^scripts/with-pinned-go make (.*)$`)
)

// dryRun returns the commands that make would run.
func dryRun(t *testing.T, args ...string) (string, error) {
	t.Helper()
	tool(t, "make")
	out, err := exec.CommandContext(t.Context(), "make", append([]string{"-C", root, "--no-print-directory", "-n"}, args...)...).CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

// Every target and stage that the text names is one.
func TestPagesNameTargetsThatExist(t *testing.T) {
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	walkPages(t, func(page, text string) {
		for _, m := range makeSpan.FindAllStringSubmatch(text, -1) {
			if !strings.Contains(string(makefile), "\n"+m[1]+":") {
				t.Errorf("%s names %s: the Makefile has no such target", page, m[0])
			} else if m[2] != "" {
				if out, err := dryRun(t, m[1], "STAGES="+strings.Trim(m[2], "'")); err != nil {
					t.Errorf("%s names %s: %s", page, m[0], out)
				}
			}
		}
		for _, script := range stageName.FindAllString(text, -1) {
			if _, err := os.Stat(filepath.Join(root, script)); err != nil {
				t.Errorf("%s: %v", page, err)
			}
		}
	})
}

// The Makefile names every script in scripts/stage, and every stage that it names has a script.
func TestNoStageIsLost(t *testing.T) {
	named := map[string]bool{}
	for _, target := range []string{"generate", "lint", "ci", "nightly", "bench"} {
		out, err := dryRun(t, target, "STAGES=absent")
		_, list, found := strings.Cut(out, "its stages are: ")
		if err == nil || !found {
			t.Fatalf("make %s accepts an unknown stage: %s", target, out)
		}
		list, _, _ = strings.Cut(list, ".")
		for stage := range strings.FieldsSeq(list) {
			named["scripts/stage/"+stage] = true
		}
	}
	out, err := dryRun(t, "fmt", "test-full", "package", "release")
	if err != nil {
		t.Fatal(out)
	}
	for _, script := range stageName.FindAllString(out, -1) {
		named[script] = true
	}
	scripts, _ := fs.Glob(os.DirFS(root), "scripts/stage/*")
	if diff := cmp.Diff(scripts, slices.Sorted(maps.Keys(named))); diff != "" {
		t.Errorf("-scripts +Makefile:\n%s", diff)
	}
	for _, script := range scripts {
		if _, err := exec.LookPath(filepath.Join(root, script)); err != nil {
			t.Error(err)
		}
	}
}

// README has its reader run "make test" and "make ci". No page types them in TestPages,
// because .ci/run does both, in two parts.
func TestCIRunsWhatTheReaderRuns(t *testing.T) {
	script, err := os.ReadFile(filepath.Join(root, ".ci/run"))
	if err != nil {
		t.Fatal(err)
	}
	var run []string
	for _, m := range makeLine.FindAllStringSubmatch(string(script), -1) {
		run = append(run, m[1])
	}
	if !slices.Equal(run, []string{"test", "ci STAGES=ci-rest"}) {
		t.Errorf(".ci/run makes %q", run)
	}
	stages := func(selected string) []string {
		out, err := dryRun(t, "ci", "STAGES="+selected)
		if err != nil {
			t.Fatal(out)
		}
		return strings.Fields(out[strings.LastIndex(out, "\n")+1:])
	}
	all, rest := stages(""), stages("ci-rest")
	if without := slices.DeleteFunc(slices.Clone(all), func(s string) bool { return s == "+test" }); len(without) == len(all) || !slices.Equal(without, rest) {
		t.Errorf("make ci runs %q, .ci/run runs make test and %q", all, rest)
	}
	if jobs := stages("ci-tests ci-faults ci-checks"); !slices.Equal(jobs, all) {
		t.Errorf("make ci runs %q, the hosted jobs run %q", all, jobs)
	}
}

func TestOnlyListedSkipsPass(t *testing.T) {
	tool(t, "bash")
	tree := t.TempDir()
	setup := exec.CommandContext(t.Context(), "bash", "-ec", `mkdir -p "$0"/{test,scripts/stage}
		cp scripts/{stages,skips.awk} "$0/scripts"; cp test/allowed-skips.txt "$0/test"; cd "$0/scripts/stage"
		printf '#!/usr/bin/env bash\necho "$OUTPUT"\n' >sample; chmod +x sample`, tree)
	setup.Dir = root
	if out, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for output, passes := range map[string]bool{
		"ok":                                true,
		"SKIP kubelets: they need root":     true,
		"SKIP model: spin is not installed": false,
		"=== RUN TestA\n a_test.go:1: only with WRIT_LONG=1\n--- SKIP: TestA":  true,
		"=== RUN TestA\n a_test.go:1: npm is not installed\n--- SKIP: TestA":   false,
		"=== RUN TestA\n--- SKIP: TestA":                                       false,
		"=== SKIP: a TestA/b\n a_test.go:1: it needs root\n --- SKIP: TestA/b": true,
		"=== SKIP: a TestA\n a_test.go:1: Kafka did not start":                 false,
	} {
		cmd := exec.Command(filepath.Join(tree, "scripts/stages"), "1", "sample")
		cmd.Env = append(os.Environ(), "OUTPUT="+output)
		if out, err := cmd.CombinedOutput(); (err == nil) != passes {
			t.Errorf("%v:\n%s", err, out)
		}
	}
}

// A node that is killed before the sender has begun shows the reader nothing.
func TestWalkthroughKillsWhileItSends(t *testing.T) {
	text, err := os.ReadFile("../../docs/start/quick.md")
	if err != nil {
		t.Fatal(err)
	}
	if !regexp.MustCompile(`(?m)^dist/writ submit .* &\nsleep \d+\ndocker kill `).Match(text) {
		t.Error("the page must start the built program, and give it a moment, before it kills a node")
	}
}
