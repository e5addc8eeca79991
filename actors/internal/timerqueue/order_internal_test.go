package timerqueue

import (
	"strconv"
	"testing"

	"writ/base/model"
)

func TestHeldSetIsBoundedAndHoldsFewOthers(t *testing.T) {
	const members = 50_000
	var set held
	for i := range members {
		set.add(model.Ref{Kind: "held", ID: strconv.Itoa(i)})
	}
	others := 0
	for i := range members {
		if !set.has(model.Ref{Kind: "held", ID: strconv.Itoa(i)}) {
			t.Fatalf("member %d is missing", i)
		}
		if set.has(model.Ref{Kind: "other", ID: strconv.Itoa(i)}) {
			others++
		}
	}
	if others > members/100 || len(set.words) > heldWords {
		t.Errorf("the set holds %d others, in %d words", others, len(set.words))
	}
}
