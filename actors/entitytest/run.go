package entitytest

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"writ/actors/entity"
)

// Seed 0 is the plain run. A seed below firstShuffled is the number of the one boundary at
// which the node crashes. From there on, seeds feed the generator of delays and crashes.
const firstShuffled = 1_000_000

const defaultShuffles = 20

// Run runs a test once in a new world, without crashes or delays. kinds is called at each
// start of the world's node, so what its closures hold is lost in a crash.
func Run(t *testing.T, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	run(t, 0, kinds, test)
}

// Explore runs a test many times, each in a new world: as [Run] does; then once for every
// boundary of that run, with a crash there; then 20 times shuffled, with random crashes, and
// with delays by which lanes and calls overtake each other. There is a boundary before and
// after each record: of a command, an event, a timer, a sink's call or a confirmation. So the
// time grows with the square of a test's length; for long ones there is [Shuffle].
//
// It stops at the first run that fails, and prints its seed. The variable ENTITYTEST_SEED
// repeats that run alone, and ENTITYTEST_SHUFFLES sets the number of shuffled runs. Seeds are
// the same each time, so a test that passes does not fail by chance later.
func Explore(t *testing.T, kinds func() []entity.Definer, test func(*testing.T, *World)) {
	t.Helper()
	if _, chosen := setting(t, "ENTITYTEST_SEED"); !chosen {
		for boundary := range runSeed(t, 0, kinds, test) {
			runSeed(t, boundary+1, kinds, test)
		}
	}
	Shuffle(t, kinds, test)
}

// Shuffle makes only the shuffled runs of [Explore].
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
		t.Fatalf("%s is %q: give a whole number without a sign", name, text)
	}
	return value, text != ""
}

// runSeed makes no subtest: -run could choose one without the plain run that counts the
// boundaries, and would pass without having run anything.
func runSeed(t *testing.T, seed uint64, kinds func() []entity.Definer, test func(*testing.T, *World)) (boundaries uint64) {
	t.Helper()
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	return run(t, seed, kinds, func(t *testing.T, w *World) {
		t.Helper()
		w.journal.epilogue = fmt.Sprintf("repeat this run: ENTITYTEST_SEED=%d go test -run '%s'", seed, strings.ReplaceAll(pattern, "'", "."))
		test(t, w)
	})
}

func run(t *testing.T, seed uint64, kinds func() []entity.Definer, test func(*testing.T, *World)) (boundaries uint64) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { // ends the test if the run fails
		w := newWorld(t, seed, kinds)
		test(t, w)
		if !t.Failed() {
			w.conclude()
		}
		w.scheduler.between(func() { boundaries = w.boundaries })
	})
	return boundaries
}
