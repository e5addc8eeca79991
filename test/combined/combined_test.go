package combined

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"writ/test/helpers/virtual"
	"writ/test/mutants"
)

const (
	seedsVariable    = "COMBINED_SEEDS"    // comma-separated seeds or ranges such as 1-20, or "fixed"
	stepsVariable    = "COMBINED_STEPS"    // comma-separated numbers of the steps to keep
	durationVariable = "COMBINED_DURATION" // run new seeds for this long
	repeatVariable   = "COMBINED_REPEAT"   // run every seed twice, and compare the histories; by default only the first; 0 for none
	shortenVariable  = "COMBINED_SHORTEN"  // the maximum number of reruns that shorten a failed plan
	verboseVariable  = "COMBINED_VERBOSE"  // also print every call and the nodes' logs
	profileVariable  = "COMBINED_PROFILE"  // write a seed's CPU profile to this absolute path
	childVariable    = "COMBINED_CHILD"    // set in the process that runs a seed

	// violationMark begins each line in which a child process reports a violation.
	violationMark = "VIOLATION "
	// stepMark begins each line in which a child process describes an action.
	stepMark = "STEP "
	// historyMark begins each line with the hash of a run's history so far.
	historyMark = "HISTORY "

	// maxCPU and maxMemory end a run that spins. A limit on real time would depend on the machine's load.
	// A healthy seed can need 90 s on a slow CPU.
	maxCPU    = 5 * time.Minute
	maxMemory = 4 << 30

	// madviseHugePages is Linux's MADV_HUGEPAGE.
	madviseHugePages = 14
)

// TestCombined runs the seeds that the environment selects, one on each CPU. Each run has a process
// of its own, so that a panic or a deadlock in a node fails only that seed and can be shortened.
func TestCombined(t *testing.T) {
	if os.Getenv(childVariable) != "" {
		runChild(t)
	}
	needOverlay(t)
	seedAt := selectedSeeds(t)
	var started atomic.Int64
	var workers sync.WaitGroup
	var mu sync.Mutex
	var counts []string
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for {
				i := int(started.Add(1) - 1)
				seed, ok := seedAt(i)
				if !ok {
					return
				}
				t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
					first := testSeed(t, seed)
					mu.Lock()
					counts = append(counts, strings.Join(linesWith(countMark, first.output), "\n"))
					mu.Unlock()
					if i == 0 || os.Getenv(repeatVariable) != "" {
						testRepeats(t, first)
					}
				})
			}
		})
	}
	workers.Wait()
	checkRareEvents(t, counts)
}

func needOverlay(t *testing.T) {
	t.Helper()
	switch {
	case os.Getenv(seedsVariable)+os.Getenv(durationVariable) == "":
		t.Skip("it needs a binary of its own: \"scripts/stage/combined\" runs it")
	case simulation.current == nil:
		t.Fatal("this binary lacks the changes of test/combined/overlay: use \"scripts/stage/combined\"")
	}
}

// selectedSeeds returns a function that gives the seed with an index, or false after the last one.
func selectedSeeds(t *testing.T) func(int) (uint64, bool) {
	t.Helper()
	if text := os.Getenv(durationVariable); text != "" {
		duration, err := time.ParseDuration(text)
		if err != nil {
			t.Fatalf("%s: %v", durationVariable, err)
		}
		start := time.Now()
		return func(i int) (uint64, bool) {
			return uint64(start.UnixMilli() + int64(i)), time.Since(start) < duration
		}
	}
	var seeds []uint64
	for text := range strings.SplitSeq(os.Getenv(seedsVariable), ",") {
		if text == "fixed" {
			seeds = append(seeds, fixedSeeds()...)
			t.Log("the fixed seeds are", seeds)
			continue
		}
		first, last, _ := strings.Cut(text, "-")
		for seed := number(t, seedsVariable, first); seed <= number(t, seedsVariable, cmp.Or(last, first)); seed++ {
			seeds = append(seeds, seed)
		}
	}
	return func(i int) (uint64, bool) {
		if i >= len(seeds) {
			return 0, false
		}
		return seeds[i], true
	}
}

func number(t *testing.T, variable, text string) uint64 {
	t.Helper()
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return n
}

func selectedPlan(seed uint64) plan {
	if list := os.Getenv(stepsVariable); list != "" {
		return newPlan(seed).only(list)
	}
	return newPlan(seed)
}

func testSeed(t *testing.T, seed uint64) result {
	t.Helper()
	first := execute(t, selectedPlan(seed))
	if len(first.violations) == 0 {
		t.Log(first.output)
		return first
	}
	short := shorten(t, first, number(t, shortenVariable, cmp.Or(os.Getenv(shortenVariable), "8")))
	t.Errorf("seed %d:\n%s\n\n%d actions lead to the first violation:\n%s\n\nRerun with: %s=%d %s=%s scripts/stage/combined"+
		"\n\nThe output of that run:\n%s", seed, strings.Join(first.violations, "\n"), len(short.plan.steps),
		strings.Join(linesWith(stepMark, short.output), "\n"), seedsVariable, seed, stepsVariable, short.plan.list(), short.output)
	return first
}

func testRepeats(t *testing.T, first result) {
	t.Helper()
	if os.Getenv(repeatVariable) == "0" {
		return
	}
	again := execute(t, first.plan)
	if a, b := linesWith(historyMark, first.output), linesWith(historyMark, again.output); !slices.Equal(a, b) {
		t.Errorf("seed %d:\na seed repeats: its histories are %v and %v; the second run:\n%s", first.plan.seed, a, b, again.output)
	}
}

// result is the outcome of one run. A violation has the form "invariant: details".
type result struct {
	plan       plan
	output     string
	violations []string
	// named counts the violations that a check has reported. They come before that of a crash or a limit.
	named int
}

// shorten removes steps from a failed plan for as long as the same invariant is violated.
func shorten(t *testing.T, failed result, maxRuns uint64) result {
	t.Helper()
	invariant, _, _ := strings.Cut(failed.violations[0], ":")
	for size := (len(failed.plan.steps) + 1) / 2; size > 0; size /= 2 {
		for end := len(failed.plan.steps); end > 0 && maxRuns > 0; end -= size {
			maxRuns--
			p := failed.plan
			p.steps = slices.Delete(slices.Clone(p.steps), max(0, end-size), end)
			again := execute(t, p)
			if slices.ContainsFunc(again.violations, func(v string) bool { return strings.HasPrefix(v, invariant+":") }) {
				failed = again
			}
		}
	}
	return failed
}

// execute runs a plan in a child process.
func execute(t *testing.T, p plan, env ...string) result {
	t.Helper()
	binary, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var output strings.Builder
	child := exec.CommandContext(t.Context(), binary, "-test.run=^TestCombined$")
	child.Dir, child.Stdout, child.Stderr = virtual.TempDir(t), &output, &output
	defer func() { _ = os.RemoveAll(child.Dir) }()
	setting := func(v string) bool { return strings.HasPrefix(v, "WRIT_") && !strings.HasPrefix(v, mutants.Variable) }
	child.Env = append(slices.DeleteFunc(os.Environ(), setting), "GOMAXPROCS=1", "GOGC=off", "TMPDIR="+childDir,
		childVariable+"=1", fmt.Sprint(seedsVariable, "=", p.seed), stepsVariable+"="+p.list())
	child.Env = append(child.Env, env...)
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	ctx, ended := context.WithCancel(t.Context())
	go limitUsage(ctx, child.Process)
	err = child.Wait()
	ended()
	_, _ = fmt.Fprintf(&output, "CPU %v\n", (child.ProcessState.UserTime() + child.ProcessState.SystemTime()).Round(time.Millisecond))
	res := result{plan: p, output: output.String(), violations: linesWith(violationMark, output.String())}
	res.named = len(res.violations)
	if err != nil {
		res.violations = append(res.violations, fmt.Sprintf("the process neither panics nor hangs: %v", err))
	}
	return res
}

// limitUsage makes a process print its goroutines and exit once it has used maxCPU or maxMemory. The process
// cannot watch itself, because a real timer would change its history.
func limitUsage(ctx context.Context, p *os.Process) {
	for ctx.Err() == nil {
		<-time.After(time.Second)
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.Pid)) // the process may have ended
		if fields := strings.Fields(string(stat)); len(fields) > 23 {
			ticks, _ := strconv.Atoi(fields[13])
			pages, _ := strconv.Atoi(fields[23])
			if time.Duration(ticks)*10*time.Millisecond > maxCPU || pages*os.Getpagesize() > maxMemory {
				_ = p.Signal(syscall.SIGQUIT)
			}
		}
	}
}

func linesWith(mark, output string) (lines []string) {
	for line := range strings.Lines(output) {
		if rest, ok := strings.CutPrefix(line, mark); ok {
			lines = append(lines, strings.TrimSpace(rest))
		}
	}
	return lines
}

// childDir is the directory of a run, by a name that is the same in every run.
const childDir = "/proc/self/cwd"

// runChild runs one plan and exits. It does not return from the bubble, because libraries and killed nodes
// leave goroutines in it.
func runChild(t *testing.T) {
	t.Helper()
	p := selectedPlan(number(t, seedsVariable, os.Getenv(seedsVariable)))
	if profile, err := os.Create(os.Getenv(profileVariable)); err == nil {
		_ = pprof.StartCPUProfile(profile) // no other profile is running
	}
	cryptotest.SetGlobalRandom(t, p.seed)
	runtime.MemProfileRate = 0
	simulation.channels = 1
	// The heap reuses this memory. Huge pages save page faults, which are slow in a virtual machine.
	_ = unix.Madvise(make([]byte, 512<<20), madviseHugePages) // the kernel may have none
	synctest.Test(t, func(*testing.T) {
		collectGarbage()
		simulation.random = p.seed
		go func() {
			for range time.Tick(30 * time.Second) {
				collectGarbage()
			}
		}()
		if name := os.Getenv(operationVariable); name != "" {
			runPowerCuts(context.Background(), name, childDir)
		} else {
			run(context.Background(), p, childDir)
		}
		pprof.StopCPUProfile()
		os.Exit(0)
	})
}

// collectGarbage runs the collector, which depends on real time, while all other goroutines are blocked.
func collectGarbage() {
	synctest.Wait()
	runtime.GC()
	simulation.runOthers() // finalizers and the sweeper
	shiftAddresses()
}

// shiftAddresses gives later objects other addresses in each run. If a history depends on them, two runs then
// differ at once, and not only on a busy machine.
func shiftAddresses() {
	var objects [][]*byte
	for words := 2; words <= 64; words += 2 {
		for range os.Getpid() * words % 61 {
			objects = append(objects, make([]*byte, words))
		}
	}
	runtime.KeepAlive(objects)
}
