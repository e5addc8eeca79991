package kinds

import (
	"testing"

	"writ/actors/entitytest"

	ticketsv1 "example.com/PROJECT/proto/tickets/v1"
)

// Explore runs the story again and again, each time with a crash at another point.
func TestNoSeatIsSoldTwice(t *testing.T) {
	entitytest.Explore(t, All, func(t *testing.T, w *entitytest.World) {
		cl := w.Client()
		entitytest.Call(t, cl, Offer, "hamlet", &ticketsv1.Offer{Seats: 3})
		entitytest.Call(t, cl, Book, "hamlet", &ticketsv1.Book{Guest: "alice", Seats: 2})
		entitytest.Rejected(t, cl, Book, "hamlet", &ticketsv1.Book{Guest: "bob", Seats: 2}, "SOLD_OUT")
		w.Quiesce() // all events have arrived
		if got := entitytest.Get(t, cl, Guests, "alice").Tickets; got != 2 {
			t.Errorf("alice has %d tickets, want 2", got)
		}
	})
}

// This crashes the node at each commit. When booking becomes a saga, it also fails each request.
func TestTicketsArriveThroughFailures(t *testing.T) {
	setup := func(t *testing.T, w *entitytest.World) {
		entitytest.Call(t, w.Client(), Offer, "hamlet", &ticketsv1.Offer{Seats: 3})
	}
	entitytest.ExploreFailuresWith(t, All, func(t *testing.T, w *entitytest.World) {
		entitytest.Start(t, w.Client(), Book, "hamlet", &ticketsv1.Book{Guest: "alice", Seats: 2})
	}, func(t *testing.T, w *entitytest.World) {
		entitytest.Equal(t, entitytest.Get(t, w.Client(), Guests, "alice"), &ticketsv1.Guest{Tickets: 2})
	}, entitytest.ExploreOptions{Setup: setup, MustFinish: true})
}
