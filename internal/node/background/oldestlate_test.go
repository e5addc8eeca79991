package background

import (
	"testing"
	"time"

	"writ/actors/entity"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

type laneOf []*recordv1.Row

func (l laneOf) Rows(_, _ entity.Ref, _ uint64, _, _ int) ([]*recordv1.Row, error) { return l, nil }

func TestDeliveredEventDoesNotBecomeLate(t *testing.T) {
	now := time.Now()
	search := oldestSearch{began: now.Add(-time.Minute)}
	young, old := search.began.UnixNano(), now.Add(-time.Hour).UnixNano()
	for name, c := range map[string]struct {
		accepted int64
		lane     laneOf
		want     bool
	}{
		"delivered":             {young, nil, true},
		"followed by another":   {young, laneOf{{AcceptedAt: now.UnixNano()}}, true},
		"still waiting":         {young, laneOf{{AcceptedAt: young}}, false},
		"the head of a backlog": {old, nil, false},
	} {
		if got := search.onlySeemsLate(c.lane, persistence.WaitingEvent{AcceptedAt: c.accepted}, now); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
