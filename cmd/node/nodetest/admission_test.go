package nodetest_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/base/testutil"
	"writ/test/helpers/virtual"
)

// Each busy item and sink serves five requests per second.
func TestOverloadRefusesOnlyTheSagasThatWouldMissTheirDeadlines(t *testing.T) {
	const capacity = 5
	t.Parallel()
	for name, test := range map[string]struct {
		// rate is shared equally by the plans. Only those that begin like the first may be refused.
		rate  int
		plans []string
		// left is the capacity that remains for the first plan.
		left float64
	}{
		"a hot item":           {20, []string{"10s @hot b", "10s @* b"}, capacity},
		"a busy sink":          {20, []string{"10s a b", "10s b"}, capacity},
		"a later step":         {20, []string{"10s @* a", "10s b"}, capacity},
		"a step after a sleep": {10, []string{"10s b sleep a"}, capacity},
		"a renewed deadline":   {10, []string{"1h b +10s a"}, capacity},
		"other deadlines":      {12, append(slices.Repeat([]string{"10s a"}, 10), "0s a", "1h a"), capacity - 2},
		"no capacity is left":  {12, []string{"10s b a", "0s b a"}, 0},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			w := newErrandWorld(t, 1, time.Second/capacity, map[string]string{"a": fmt.Sprint(`"rate": `, capacity)})
			overloaded := strings.TrimSuffix(strings.Join(strings.Fields(test.plans[0])[:2], " "), "*")
			spared := func() {
				if others := w.count(&w.refused, "") - w.count(&w.refused, overloaded); others > 0 {
					t.Errorf("these are refused: %v", w.refused)
				}
			}
			const seconds = 20
			w.offer(test.rate, 40, test.plans...)
			spared()
			w.resetCounts()
			w.offer(test.rate, seconds, test.plans...)
			spared()
			completed, undone := w.count(&w.completed, overloaded), w.count(&w.undone, overloaded)
			t.Logf("of %d, %d are refused, %d completed and %d undone", w.count(&w.offered, overloaded), w.count(&w.refused, overloaded), completed, undone)
			if float64(completed) < 0.8*test.left*seconds || undone > capacity*seconds/20 {
				t.Error("too few complete")
			}
		})
	}
}

func TestQueuesThatMostDeadlinesDoNotCoverRefuseNothing(t *testing.T) {
	t.Parallel()
	for name, plans := range map[string][]string{
		"after the irreversible step": {"10s b a! mail"},
		"under a longer deadline":     {"10s b +1h mail"},
		"under one set without delay": {"10s @* +1h mail"},
		"of a rare step":              {"10s b mail", "10s b", "10s b", "10s b"},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			w := newErrandWorld(t, 1, 0, map[string]string{"mail": `"rate": 1`})
			w.offer(10, 40, plans...)
			if w.count(&w.refused, "") > 0 {
				t.Errorf("these are refused: %v", w.refused)
			}
		})
	}
}

// TestHealthyLoadsAreNotRefused generates loads whose steps have capacity to spare, except for a mail that no deadline
// covers. SEED runs one seed, and WRIT_LONG many.
func TestHealthyLoadsAreNotRefused(t *testing.T) {
	t.Parallel()
	seeds := []uint64{1, 2, 3}
	if seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64); err == nil {
		seeds = []uint64{seed}
	} else if os.Getenv("WRIT_LONG") != "" {
		seeds = testutil.InTurn(t, testutil.Seeds(200))
	}
	for _, seed := range seeds {
		virtual.Run(t, fmt.Sprint("seed", seed), func(t *testing.T) { offerHealthyLoad(t, rand.New(rand.NewPCG(seed, 0))) })
	}
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func offerHealthyLoad(t *testing.T, random *rand.Rand) {
	t.Helper()
	const seconds = 90
	nodes, rate := oneOf(random, 1, 1, 1, 1, 1, 3), oneOf(random, 2, 4, 8)
	limits := map[string]string{"mail": fmt.Sprint(`"rate": `, float64(rate)/4)}
	// One node may lead half of the shards, but gets only its share of a limit.
	spare := oneOf(random, 1.4, 2, 4) * float64(rate) * float64(min(nodes, 2))
	for _, sink := range []string{"a", "b", "rare"} {
		limits[sink] = oneOf(random, "", fmt.Sprint(`"rate": `, spare))
	}
	// An item must also have the time to undo each request.
	reserving := time.Duration(oneOf(random, 0, 0.2, 0.35) * float64(time.Second) / float64(rate))
	steps := []string{"a", "b", "@item"}
	random.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	steps = steps[:1+random.IntN(len(steps))]
	deadlines := oneOf(random, []string{"15s"}, []string{"5s", "1m"}, []string{"0s", "10s"}, []string{"0s", "5s", "20s", "1h"})
	items, rareOneIn := oneOf(random, 1, 3, 1000), oneOf(random, 5, 20, 100)
	ending := oneOf(random, "", " sleep", "! mail")
	if steps[len(steps)-1] == "@item" {
		ending = strings.Replace(ending, "!", " +24h", 1)
	}
	t.Logf("%d nodes, %d per second, steps %q%q, deadlines %v, %d items that take %v, limits %v", nodes, rate, steps, ending, deadlines, items, reserving, limits)

	w := newErrandWorld(t, nodes, reserving, limits)
	var troubles sync.WaitGroup
	for range 1 + random.IntN(3) {
		name, trouble := drawTrouble(w, random, oneOf(random, append([]string{"rare"}, steps...)...))
		after, lasts := time.Duration(random.IntN(40))*time.Second, oneOf(random, 2*time.Second, 8*time.Second, 30*time.Second)
		t.Logf("after %v, %s for %v", after, name, lasts)
		troubles.Go(func() {
			<-time.After(after)
			end := trouble()
			<-time.After(lasts)
			end()
		})
	}
	for range rate * seconds {
		plan := strings.ReplaceAll(strings.Join(steps, " "), "@item", fmt.Sprint("@", random.IntN(items)))
		if random.IntN(rareOneIn) == 0 {
			plan = strings.Replace(plan, " ", " rare ", 1)
		}
		w.begin(oneOf(random, deadlines...) + " " + plan + ending)
		<-time.After(time.Duration((0.25 + 1.5*random.Float64()) * float64(time.Second) / float64(rate)))
	}
	troubles.Wait()
	w.callers.Wait()
	if w.count(&w.refused, "") > 0 || w.count(&w.completed, "") == 0 {
		t.Errorf("%d sagas have completed, and these are refused: %v", w.count(&w.completed, ""), w.refused)
	}
}

// drawTrouble returns something that holds up the requests to a sink or to the items, without any lack of capacity. It
// lasts until end is called.
func drawTrouble(w *errandWorld, random *rand.Rand, sink string) (name string, begin func() (end func())) {
	operate := func(what string, args ...string) func() func() {
		return func() func() {
			writ(w.t, w.Cluster, append([]string{what, "pause"}, args...)...)
			return func() { writ(w.t, w.Cluster, append([]string{what, "resume"}, args...)...) }
		}
	}
	mood := oneOf(random,
		vendorMood{status: http.StatusServiceUnavailable},
		vendorMood{status: http.StatusServiceUnavailable, retryAfter: "1"},
		vendorMood{status: http.StatusTooManyRequests, retryAfter: "10"},
		vendorMood{delay: 4 * time.Second},
	)
	switch {
	case sink == "@item":
		return "a pause of the stock", operate("lanes", "--destination", string(stock), "--yes")
	case random.IntN(3) == 0:
		return "a pause of sink " + sink, operate("sinks", sink)
	}
	return fmt.Sprintf("sink %s answers with %+v", sink, mood), func() func() {
		w.setMood(sink, mood)
		return func() { w.setMood(sink, vendorMood{}) }
	}
}
