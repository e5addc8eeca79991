package testutil_test

import (
	"slices"
	"strconv"
	"testing"

	"writ/base/testutil"
)

func TestAWeekRunsEachCaseOnce(t *testing.T) {
	all := testutil.Seeds(30)
	var ran []uint64
	for night := 1; night <= 7; night++ {
		t.Setenv("WRIT_NIGHT", strconv.Itoa(night))
		ran = append(ran, testutil.InTurn(t, all)...)
	}
	slices.Sort(ran)
	if !slices.Equal(ran, all) {
		t.Errorf("a week has run %v", ran)
	}
	t.Setenv("WRIT_NIGHT", "")
	if ran := testutil.InTurn(t, all); !slices.Equal(ran, all) {
		t.Errorf("a run by day has chosen %v", ran)
	}
}
