package entitytest

import (
	"fmt"
	"testing"
	"testing/synctest"
)

// A fan-out must not make each step of the scheduler look at all deliveries, whether or not they are held.
func TestSchedulerLooksAtEachTripAFewTimes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const trips = 1000
		s, looks := newScheduler(0), 0
		for i := range trips {
			s.fresh = append(s.fresh, &trip{
				name: fmt.Sprint(i), kind: []string{"free", "held"}[i%2], arrived: make(chan uint64, 1),
				lost: func() error { looks++; return nil },
			})
		}
		for _, by := range []int{+1, -1} {
			s.hold("held", by)
			arrivals := 0
			for arrived, _ := s.arrive(); arrived; arrived, _ = s.arrive() {
				arrivals++
			}
			if arrivals != trips/2 {
				t.Errorf("after a hold of %+d, %d of %d trips have arrived, and not half", by, arrivals, trips)
			}
		}
		if looks > 3*trips {
			t.Errorf("the scheduler has looked %d times at %d trips", looks, trips)
		}
	})
}
