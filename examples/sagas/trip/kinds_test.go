package trip

import (
	"slices"
	"testing"

	"writ/actors/entitytest"
	v1 "writ/examples/sagas/proto/trips/v1"
)

func TestTripGetsAllSeatsOrNone(t *testing.T) {
	both := []string{"out", "back"}
	entitytest.ExploreFailures(t, Kinds, func(t *testing.T, w *entitytest.World) {
		for _, id := range both {
			entitytest.Call(t, w.Client(), Open, id, &v1.Open{Seats: 1})
		}
		entitytest.Start(t, w.Client(), Book, "ann", &v1.Book{Flights: both})
	}, func(t *testing.T, w *entitytest.World) {
		want := &v1.Flight{Seats: 1}
		if slices.Equal(entitytest.Get(t, w.Client(), Trips, "ann").Flights, both) {
			want.Trips = []string{"ann"}
		}
		for _, id := range both {
			entitytest.Equal(t, entitytest.Get(t, w.Client(), Flights, id), want)
		}
	})
}

func TestBookAgainAndExtend(t *testing.T) {
	entitytest.Shuffle(t, Kinds, func(t *testing.T, w *entitytest.World) {
		c := w.Client()
		entitytest.Call(t, c, Open, "out", &v1.Open{Seats: 1})
		entitytest.Call(t, c, Open, "back", &v1.Open{Seats: 1})
		entitytest.Rejected(t, c, Book, "ann", &v1.Book{Flights: []string{"misspelled", "out"}}, "NO_SEAT")
		entitytest.Call(t, c, Book, "ann", &v1.Book{Flights: []string{"out"}})
		entitytest.Call(t, c, Extend, "ann", &v1.Extend{Flight: "misspelled"})
		entitytest.Call(t, c, Extend, "ann", &v1.Extend{Flight: "back"})
		w.Quiesce()
		entitytest.Equal(t, entitytest.Get(t, c, Trips, "ann"), &v1.Trip{Flights: []string{"out", "back"}})
	})
}

func TestGroupTravelsTogetherOrNotAtAll(t *testing.T) {
	setup := func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Open, "out", &v1.Open{Seats: 2})
	}
	entitytest.ExploreFailuresWith(t, Kinds, func(t *testing.T, w *entitytest.World) {
		entitytest.Start(t, w.Client(), Travel, "family", &v1.Travel{Travellers: []string{"ann", "bob"}, Flights: []string{"out"}})
	}, func(t *testing.T, w *entitytest.World) {
		travellers := entitytest.Get(t, w.Client(), Groups, "family").Travellers
		if seated := entitytest.Get(t, w.Client(), Flights, "out").Trips; len(seated) != len(travellers) {
			t.Errorf("the travellers are %v, and the seats belong to %v", travellers, seated)
		}
	}, entitytest.ExploreOptions{Setup: setup, MustFinish: true})
}
