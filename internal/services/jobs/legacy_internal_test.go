package jobs

import (
	"context"
	"testing"

	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

// waitingEvents answers like a leader of 0.5.0 that has a parked lane.
type waitingEvents struct{ Catalog }

func (waitingEvents) Groups(context.Context, string) (*nodev1.GroupsPart, error) {
	return &nodev1.GroupsPart{EventsWaiting: true}, nil
}

func TestWaitingEventsStopARemovalInOldFormats(t *testing.T) {
	for active, want := range map[uint32]bool{format.StoppedEvents - 1: true, format.StoppedEvents: false} {
		s := New(Config{Catalog: waitingEvents{}, Format: func() uint32 { return active }, Meta: func() *nodev1.MetaState { return nil }})
		if found, err := s.inventoryOf(t.Context(), "acme"); err != nil || found.stopped != want {
			t.Errorf("format %d: stopped is %t, error %v", active, found.stopped, err)
		}
	}
}
