package suite_test

import (
	"slices"
	"strconv"
	"testing"

	"writ/internal/tools/suite"
)

func TestAWeekRunsEachCaseOnce(t *testing.T) {
	all := suite.Seeds(30)
	var ran []uint64
	for night := 1; night <= 7; night++ {
		t.Setenv("WRIT_NIGHT", strconv.Itoa(night))
		ran = append(ran, suite.InTurn(t, all)...)
	}
	slices.Sort(ran)
	if !slices.Equal(ran, all) {
		t.Errorf("a week has run %v", ran)
	}
	t.Setenv("WRIT_NIGHT", "")
	if ran := suite.InTurn(t, all); !slices.Equal(ran, all) {
		t.Errorf("a run by day has chosen %v", ran)
	}
}
