package testutil

import (
	"os"
	"strconv"
	"testing"
)

const (
	// nightVariable holds the night of the week, which counts from 1. "make nightly" sets it.
	nightVariable = "WRIT_NIGHT"
	nights        = 7
)

// InTurn returns every seventh case in a nightly run, so that a week covers them all, and logs its choice.
// In other runs it returns all cases.
func InTurn[T any](tb testing.TB, cases []T) (chosen []T) {
	tb.Helper()
	text := os.Getenv(nightVariable)
	if text == "" {
		return cases
	}
	night, err := strconv.Atoi(text)
	if err != nil || night < 1 || night > nights {
		tb.Fatalf("%s=%s: give a number from 1 to %d", nightVariable, text, nights)
	}
	for i := night - 1; i < len(cases); i += nights {
		chosen = append(chosen, cases[i])
	}
	const shown = 30
	tb.Logf("night %d runs %d of %d cases, beginning with %v", night, len(chosen), len(cases), chosen[:min(shown, len(chosen))])
	return chosen
}

// Seeds returns the seeds from 0 to n-1.
func Seeds(n int) []uint64 {
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = uint64(i)
	}
	return seeds
}
