//go:build mutants

package mutants

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// timeout bounds the tests of one mutant. A timeout alone does not count as catching a mutant,
// because a starved test would time out too.
const timeout = 3 * time.Minute

// repeats is how often a failed seed is run again. Some seeds have several histories, so not every
// run fails; TestSeedsRepeat in test/sim bounds the share of such seeds.
const repeats = 20

// selected returns the mutants that the regular expression in MUTANTS names, and the overlay. MUTANTS_TURN limits
// them to one turn.
func selected(t *testing.T) ([]Mutant, string) {
	t.Helper()
	all, file := overlay(t)
	if text := os.Getenv("MUTANTS_TURN"); text != "" {
		turn, err := strconv.Atoi(text)
		if err != nil || turn < 1 || turn > Turns {
			t.Fatalf("MUTANTS_TURN=%s: give a number from 1 to %d", text, Turns)
		}
		all = InTurn(all, turn)
		var names []string
		for _, m := range all {
			names = append(names, m.Name)
		}
		t.Logf("turn %d of %d: %s", turn, Turns, strings.Join(names, " "))
	}
	chosen := regexp.MustCompile(os.Getenv("MUTANTS"))
	all = slices.DeleteFunc(all, func(m Mutant) bool { return !chosen.MatchString(m.Name) })
	if len(all) == 0 {
		t.Fatalf("MUTANTS=%s matches no file in testdata", chosen)
	}
	return all, file
}

// A trial is one check of one mutant.
type trial struct {
	mutant string
	Check
}

func TestEveryMutantIsCaught(t *testing.T) {
	t.Parallel()
	all, overlay := selected(t)
	byPackage := map[string][]trial{}
	for _, m := range all {
		for _, c := range m.Checks {
			if c.Long && os.Getenv("WRIT_LONG") == "" {
				t.Logf("%s: runs with WRIT_LONG=1 only", m.Name)
				continue
			}
			byPackage[c.Package] = append(byPackage[c.Package], trial{m.Name, c})
		}
	}
	for dir, trials := range byPackage {
		t.Run(dir, func(t *testing.T) {
			t.Parallel()
			binary := build(t, overlay, dir)
			var tests []string
			for _, c := range trials {
				tests = append(tests, c.Tests)
			}
			// A test that fails without a mutant proves nothing.
			limit := timeout * time.Duration(len(tests))
			baseline, err := run(t, binary, dir, "", "-test.v", "-test.timeout", limit.String(), "-test.run", anchor(strings.Join(tests, "|")))
			if err != nil {
				t.Fatalf("the tests must pass without a mutant: %v\n%s", err, baseline)
			}
			for _, c := range trials {
				t.Run(c.mutant, func(t *testing.T) {
					t.Parallel()
					c.judge(t, binary, baseline)
				})
			}
		})
	}
}

// anchor anchors each alternative of a pattern. In parentheses, "/" would not name a subtest.
func anchor(tests string) string { return "^" + strings.ReplaceAll(tests, "|", "|^") }

// judge runs the tests with the mutant enabled, and requires the expected failure.
func (c trial) judge(t *testing.T, binary, baseline string) {
	t.Helper()
	if line := c.Failure.FindString(baseline); line != "" {
		t.Fatalf("the expected failure %q also matches a passing run: %s", c.Failure, line)
	}
	output, err := run(t, binary, c.Package, c.mutant, "-test.v", "-test.failfast", "-test.run", anchor(c.Tests))
	switch {
	case err == nil && strings.Contains(output, "--- SKIP"):
		t.Errorf("%s was skipped:\n%s", c.Tests, output)
	case err == nil && !strings.Contains(output, "--- PASS"):
		t.Errorf("%s has no test %s", c.Package, c.Tests)
	case err == nil:
		t.Errorf("%s passes with the mutant", c.Tests)
	case !c.Failure.MatchString(output):
		t.Errorf("%s failed (%v), but not with %q:\n%s", c.Tests, err, c.Failure, output)
	default:
		t.Logf("caught by %s: %.160s", c.Tests, c.Failure.FindString(output))
	}
}

// The simulation finds some mutants by itself, and the failed seed fails again. That takes thousands
// of seeds, and measures the simulation rather than the product, so it needs WRIT_LONG=1.
func TestSimulationCatchesMutants(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: runs with WRIT_LONG=1 only")
	}
	all, overlay := selected(t)
	binary := build(t, overlay, "test/sim", "selfcheck")
	if output, err := simulate(t, binary, "", "SIM_SEEDS=40"); err != nil {
		t.Fatalf("the simulation must pass without a mutant: %v\n%s", err, output)
	}
	for _, m := range all {
		if m.Seeds == 0 {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			output, err := simulate(t, binary, m.Name, fmt.Sprint("SIM_SEEDS=", m.Seeds))
			failed := regexp.MustCompile(`again: SIM_SEED=(\d+)`).FindStringSubmatch(output)
			switch {
			case err == nil:
				t.Fatalf("%d seeds pass with the mutant", m.Seeds)
			case failed == nil:
				t.Fatalf("the simulation ended before a seed had failed: %v\n%s", err, output)
			}
			seed := failed[1]
			again, _ := simulate(t, binary, m.Name, "SIM_SEED="+seed, fmt.Sprint("SIM_COUNT=", repeats))
			times := strings.Count(again, "--- FAIL: TestSeeds/seeds/"+seed)
			if times == 0 {
				t.Errorf("seed %s failed, but none of %d more runs of it did", seed, repeats)
			}
			reason := regexp.MustCompile(`seed ` + seed + ` at [^\n]{0,160}`).FindString(output)
			t.Logf("seed %s fails, and again in %d of %d runs; %s", seed, times, repeats, reason)
		})
	}
}

// namedViolation matches the line in which a check of the combined test reports a broken promise. A run that has
// crashed or reached a limit has none.
var namedViolation = regexp.MustCompile(`(?m)^\s*VIOLATION .*`)

// The combined test has no case for any particular bug, but its generated plans find many. Each seed takes
// seconds, so this needs WRIT_LONG=1 too.
func TestCombinedTestCatchesMutants(t *testing.T) {
	if os.Getenv("WRIT_LONG") == "" {
		t.Skip("SKIP: runs with WRIT_LONG=1 only")
	}
	all, overlay := selected(t)
	first, err := strconv.Atoi(cmp.Or(os.Getenv("MUTANTS_FIRST_SEED"), "1"))
	if err != nil || first < 1 {
		t.Fatal("MUTANTS_FIRST_SEED: give a positive number")
	}
	extend := exec.CommandContext(t.Context(), "go", "run", "./test/combined/overlay", t.TempDir(), overlay)
	extend.Dir, extend.Stderr = "../..", os.Stderr
	extended, err := extend.Output()
	if err != nil {
		t.Fatal(err)
	}
	binary := build(t, strings.TrimSpace(string(extended)), "test/combined", "selfcheck")
	combined := func(mutant string, seed int) (string, error) {
		cmd := command(t.Context(), binary, "test/combined", mutant, "-test.run", "^TestCombined$")
		cmd.Env = append(cmd.Env, fmt.Sprint("COMBINED_SEEDS=", seed), "COMBINED_SHORTEN=0", "COMBINED_REPEAT=0", "COMBINED_DURATION=")
		output, err := cmd.CombinedOutput()
		return string(output), err
	}
	for _, m := range slices.DeleteFunc(all, func(m Mutant) bool { return m.CombinedSeeds == 0 }) {
		t.Run(m.Name, func(t *testing.T) {
			t.Parallel()
			for seed := first; seed <= m.CombinedSeeds; seed++ {
				found, err := combined(m.Name, seed)
				if err == nil {
					continue
				}
				violation := namedViolation.FindString(found)
				if violation == "" {
					t.Logf("seed %d has ended without naming a violation, which proves nothing: %v", seed, err)
					continue
				}
				if output, err := combined("", seed); err != nil {
					t.Fatalf("the seed must pass without a mutant: %v\n%s", err, output)
				}
				t.Logf("seed %d: %.400s", seed, strings.TrimSpace(violation))
				return
			}
			t.Errorf("none of the seeds %d to %d names a violation with the mutant", first, m.CombinedSeeds)
		})
	}
}

// simulate runs seeds until one fails.
func simulate(t *testing.T, binary, mutant string, env ...string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	defer cancel()
	cmd := command(ctx, binary, "test/sim", mutant, "-test.run", "^TestSeeds$", "-test.failfast")
	cmd.Env = append(cmd.Env, "SIM_FIRST=1") // a mutant's number of seeds counts from here, at night too
	cmd.Env = append(cmd.Env, env...)
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// build compiles the test binary of a package with all mutants. None is enabled until it runs.
func build(t *testing.T, overlay, dir string, tags ...string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "tests")
	cmd := exec.CommandContext(t.Context(), "go", "test", "-c", "-vet=off", "-tags="+strings.Join(tags, ","), "-ldflags=-s -w", "-overlay", overlay, "-o", binary, "./"+dir)
	cmd.Dir = "../.."
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the tests of %s: %v\n%s", dir, err, output)
	}
	return binary
}

func run(t *testing.T, binary, dir, mutant string, args ...string) (string, error) {
	t.Helper()
	cmd := command(t.Context(), binary, dir, mutant, append([]string{"-test.timeout", timeout.String()}, args...)...)
	cmd.Env = append(cmd.Env, "WRIT_LONG=") // the long forms of some tests take more than the timeout
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func command(ctx context.Context, binary, dir, mutant string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Dir = filepath.Join("../..", dir)
	cmd.Env = append(os.Environ(), Variable+"="+mutant)
	return cmd
}
