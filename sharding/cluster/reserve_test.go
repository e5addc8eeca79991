package cluster

import (
	"testing"
	"time"

	nodev1 "writ/proto/writ/node/v1"
)

func TestReservationLastsAtMostAnHour(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for left, holds := range map[time.Duration]bool{0: false, time.Second: true, maxReservation: true, 24 * time.Hour: false} {
		state := &nodev1.MetaState{StopReservation: &nodev1.StopReservation{Node: "n1", Holder: "a", Until: now.Add(left).UnixNano()}}
		if why := StopReserved(state, "n2", "b", now); (why != "") != holds {
			t.Errorf("a reservation that ends in %v: %q", left, why)
		}
	}
}
