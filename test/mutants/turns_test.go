package mutants

import "testing"

func TestEveryMutantHasOneTurn(t *testing.T) {
	all, _ := overlay(t)
	turns := map[string]int{}
	for turn := range Turns {
		for _, m := range InTurn(all, turn+1) {
			turns[m.Name]++
		}
	}
	for _, m := range all {
		if turns[m.Name] != 1 {
			t.Errorf("%s has %d turns", m.Name, turns[m.Name])
		}
	}
}
