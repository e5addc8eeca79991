package mutants

import (
	"cmp"
	"slices"
)

// Turns is the number of nights over which the mutants are spread.
const Turns = 6

// InTurn returns the mutants of one turn, which counts from 1. The costly ones are spread evenly.
func InTurn(all []Mutant, turn int) (chosen []Mutant) {
	byCost := slices.SortedStableFunc(slices.Values(all), func(a, b Mutant) int {
		return cmp.Or(b.CombinedSeeds-a.CombinedSeeds, b.Seeds-a.Seeds)
	})
	for i, m := range byCost {
		if i%Turns+1 == turn {
			chosen = append(chosen, m)
		}
	}
	return chosen
}
