package combined

import (
	"fmt"
	"hash/fnv"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// stepsPerSeed is the number of actions in a plan before it is shortened.
	stepsPerSeed, stepsPerDenseSeed = 16, 10
	// numberOfSizes is the number of cluster sizes that newPlan chooses from.
	numberOfSizes = 3
)

// plan is what a seed has chosen. Each step has its own random numbers, so removing a step does not
// change the choices of the others.
type plan struct {
	seed  uint64
	nodes int
	dense bool
	steps []step
}

type step struct {
	number int
	action action
}

func newPlan(seed uint64) plan {
	p := plan{seed: seed, nodes: pick(random(seed, "nodes"), 1, 3, 3, 3, 4, 4)}
	actions, length := allActions(), stepsPerSeed
	if p.nodes > 1 && random(seed, "dense").IntN(3) == 0 {
		p.dense, actions, length = true, denseActions(), stepsPerDenseSeed
	}
	var enabled []action
	for round := 0; len(enabled) == 0; round++ {
		for _, a := range actions {
			if p.nodes >= a.minNodes && random(seed, a.name, round).IntN(2) == 0 {
				enabled = append(enabled, slices.Repeat([]action{a}, a.weight)...)
			}
		}
	}
	r := random(seed, "steps")
	for number := range length {
		p.steps = append(p.steps, step{number + 1, pick(r, enabled...)})
	}
	return p
}

// fixedSeeds returns the seeds of the short form: long ones that have every action and every size of cluster, and
// dense ones that have all of theirs.
func fixedSeeds() []uint64 {
	return append(coveringSeeds(false, len(allActions())+numberOfSizes), coveringSeeds(true, len(denseActions())+numberOfSizes-1)...)
}

// coveringSeeds returns a few seeds whose plans have a number of different parts, each as often as possible.
func coveringSeeds(dense bool, parts int) (seeds []uint64) {
	const candidates = 2000
	seen := map[string]int{}
	for len(seen) < parts {
		best, gain := uint64(0), 0.0
		for seed := uint64(1); seed <= candidates; seed++ {
			p, sum := newPlan(seed), 0.0
			for _, part := range p.parts() {
				sum += math.Pow(8, -float64(seen[part]))
			}
			if sum > gain && p.dense == dense && !slices.Contains(seeds, seed) {
				best, gain = seed, sum
			}
		}
		for _, part := range newPlan(best).parts() {
			seen[part]++
		}
		seeds = append(seeds, best)
	}
	return seeds
}

// parts returns the plan's size of cluster and its different actions.
func (p plan) parts() []string {
	parts := []string{strconv.Itoa(p.nodes)}
	for _, s := range p.steps {
		parts = append(parts, s.action.name)
	}
	slices.Sort(parts)
	return slices.Compact(parts)
}

// only returns the plan with the steps whose numbers are in a comma-separated list.
func (p plan) only(list string) plan {
	numbers := strings.Split(list, ",")
	p.steps = slices.DeleteFunc(slices.Clone(p.steps), func(s step) bool {
		return !slices.Contains(numbers, strconv.Itoa(s.number))
	})
	return p
}

// list is the inverse of only. It starts with 0 if there are no steps, so that it is never empty.
func (p plan) list() string {
	if len(p.steps) == 0 {
		return "0"
	}
	var numbers []string
	for _, s := range p.steps {
		numbers = append(numbers, strconv.Itoa(s.number))
	}
	return strings.Join(numbers, ",")
}

// random returns the seed's stream of random numbers for one purpose.
func random(seed uint64, purpose string, numbers ...int) *rand.Rand {
	h := fnv.New64a()
	_, _ = fmt.Fprint(h, purpose, numbers) // a hash does not fail
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

func pick[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func between(r *rand.Rand, from, to time.Duration) time.Duration {
	return (from + time.Duration(r.Int64N(int64(to-from)))).Round(time.Millisecond)
}
