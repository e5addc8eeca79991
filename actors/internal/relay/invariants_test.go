package relay

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	recordv1 "writ/proto/writ/record/v1"
)

func TestInvariantsOfALane(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*Lane){
		"<nil>":                     func(*Lane) {},
		"acknowledged 4, applied 3": func(l *Lane) { l.state.acked = 4 },
		"applied 3, numbered 2":     func(l *Lane) { l.state.numbered = 2 },
		"sends from 5":              func(l *Lane) { l.sending.from = 5 },
		"it is not open":            func(l *Lane) { l.state.status = recordv1.Lane_PARKED },
		"a change is uncommitted":   func(l *Lane) { l.verdict = &verdict{} },
		"a second delivery":         func(l *Lane) { l.sending = &job{} },
		"a second record":           func(l *Lane) { l.writing = true },
		"acknowledges 3":            func(l *Lane) { l.applied, l.sending.from = 2, 3 },
	} {
		j := &job{from: 4}
		l := &Lane{state: laneState{acked: 2, numbered: 5, status: recordv1.Lane_ACTIVE}, applied: 3, sending: j}
		change(l)
		if got := fmt.Sprint(errors.Join(l.checkOrder(), l.checkSent(j), l.checkAnswered(j), l.checkProposal(3))); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
