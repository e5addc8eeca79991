package entitytest

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/entity"
)

// firstShuffled is the lowest seed that produces random delays and crashes. Seed 0 runs without crashes. Any
// other seed n below firstShuffled crashes the node once, at the nth commit boundary, which is a moment just
// before or after a record is applied.
const firstShuffled = 1_000_000

const defaultShuffles = 20

// Run runs a test once in a new world, without crashes or delays. kinds is called at each start of the
// world's node, so variables that it creates do not survive a crash.
func Run(t *testing.T, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	Driver{}.run(t, 0, kinds, test)
}

// Explore runs a test many times, each in a new world. The first run has no crashes or delays, as with [Run].
// Explore then repeats the test once for each commit boundary of that run, and crashes the node at that
// boundary. Finally there are 20 shuffled runs, with random crashes and with delays that reorder lanes and
// calls.
//
// A commit boundary is the moment just before or after a record is applied. Each command, event, timer, sink
// call and acknowledgement has a record, so the time grows with the square of a test's length. Use [Shuffle]
// for long tests.
//
// Explore stops at the first failing run and prints its seed. Set ENTITYTEST_SEED to repeat only that run,
// and ENTITYTEST_SHUFFLES to change the number of shuffled runs. The seeds are fixed, so a passing test does
// not fail by chance later.
func Explore(t *testing.T, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	if _, chosen := setting(t, "ENTITYTEST_SEED"); !chosen {
		for boundary := range runSeed(t, 0, kinds, test) {
			runSeed(t, boundary+1, kinds, test)
		}
	}
	Shuffle(t, kinds, test)
}

// Shuffle runs a test several times with random crashes and delays. It is like [Explore], without the run for
// each commit boundary or the first run without crashes.
func Shuffle(t *testing.T, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	if seed, chosen := setting(t, "ENTITYTEST_SEED"); chosen {
		runSeed(t, seed, kinds, test)
		return
	}
	shuffles, chosen := setting(t, "ENTITYTEST_SHUFFLES")
	if !chosen {
		shuffles = defaultShuffles
	}
	for i := range max(shuffles, 1) {
		runSeed(t, firstShuffled+i, kinds, test)
	}
}

func setting(t *testing.T, name string) (value uint64, set bool) {
	t.Helper()
	text := strings.TrimSpace(os.Getenv(name))
	value, err := strconv.ParseUint(text, 10, 64)
	if text != "" && err != nil {
		t.Fatalf("%s is %q: give a non-negative integer", name, text)
	}
	return value, text != ""
}

// runSeed runs a test with one seed, and returns the number of commit boundaries (possible crash points) that
// the run passed. It deliberately creates no subtest. Explore repeats a test once per boundary of its first
// run. If "go test -run" filtered out that first run, the test would pass without running anything.
func runSeed(t *testing.T, seed uint64, kinds func() []entity.Definer, test func(*testing.T, *World)) (boundaries uint64) {
	t.Helper()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	return Driver{}.run(t, seed, kinds, func(t *testing.T, w *World) {
		t.Helper()
		w.runLog.epilogue = fmt.Sprintf("repeat this run: ENTITYTEST_SEED=%d go test -run '%s'", seed, strings.ReplaceAll(pattern, "'", "."))
		test(t, w)
	})
}

func (d Driver) run(t *testing.T, seed uint64, kinds func() []entity.Definer, test func(*testing.T, *World)) (boundaries uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { // ends the test if the run fails
		time.Sleep(time.Until(d.Start))
		w := newWorld(t, seed, kinds)
		test(t, w)
		if !t.Failed() {
			w.conclude()
		}
		w.scheduler.between(func() { boundaries = w.boundaries })
	})
	return boundaries
}
