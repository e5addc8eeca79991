package trip_test

import (
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/entitytest"
	"writ/examples/trip"
	v1 "writ/proto/writ/trip/v1"
)

func TestTripGetsAllSeatsOrNone(t *testing.T) {
	t.Parallel()
	entitytest.Shuffle(t, trip.Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, trip.Open, "out", &v1.Open{Seats: 2})
		entitytest.Call(t, c, trip.Open, "back", &v1.Open{Seats: 2})
		entitytest.Rejected(t, c, trip.Book, "ann", &v1.Book{Flights: []string{"misspelled", "out", "back"}}, "NO_SEAT")
		w.Quiesce()
		wantEntities(t, c, 0, 2)

		both := &v1.Book{Flights: []string{"out", "back"}}
		release := w.Hold("flight")
		call := entitytest.Start(t, c, trip.Book, "bob", both)
		w.Advance(time.Minute)
		call.Rejected("TOO_SLOW")
		release()
		w.Quiesce() // the late answers arrive
		wantEntities(t, c, 0, 2)

		entitytest.Equal(t, entitytest.Call(t, c, trip.Book, "bob", both), &v1.Trip{Flights: both.Flights, Reserved: 2})
		entitytest.Rejected(t, c, trip.Book, "bob", both, "TRIP_EXISTS")
		w.Advance(time.Minute) // a completed reply has no deadline
		wantEntities(t, c, 1, 2)
		for _, flight := range both.Flights {
			entitytest.Equal(t, entitytest.Get(t, c, trip.Flights, flight), &v1.Flight{Seats: 2, Trips: []string{"bob"}})
		}
	})
}

func wantEntities(t *testing.T, c *client.Client, trips, flights uint64) {
	t.Helper()
	for kind, want := range map[entity.Name[*v1.Trip]]uint64{trip.Trips: trips, "flight": flights} {
		if n, err := client.Count(t.Context(), c, kind, client.ListOptions{}); err != nil || n.Entities != want {
			t.Fatalf("%s: %v, %v; want %d", kind, n, err, want)
		}
	}
}
